"""redis-py and Valkey GLIDE; failover.py describes the protocol."""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import glide
import redis

KIND, CA, *PORTS = sys.argv[1:]
NODES = [("127.0.0.1", int(port)) for port in PORTS]
KEY = os.environ["KEY"]
WRITES = 1_500


async def connect() -> Callable[[], Awaitable[object]]:
    if KIND == "glide cluster":
        roots = (
            glide.TlsAdvancedConfiguration(root_pem_cacerts=Path(CA).read_bytes()) if CA else None
        )
        configuration = glide.GlideClusterClientConfiguration(
            [glide.NodeAddress(*node) for node in NODES],
            use_tls=bool(CA),
            advanced_config=glide.AdvancedGlideClusterClientConfiguration(tls_config=roots),
        )
        cluster = await glide.GlideClusterClient.create(configuration)
        return lambda: cluster.incr(KEY)
    tls: dict[str, Any] = {"ssl": True, "ssl_ca_certs": CA} if CA else {}
    if KIND == "redis-py sentinel":
        client = redis.Sentinel(NODES, sentinel_kwargs=tls, **tls).master_for("mymaster")
    else:
        client = redis.RedisCluster(*NODES[0], **tls)
    return lambda: asyncio.to_thread(client.incr, KEY)


async def main() -> None:
    write = await connect()
    for _ in range(WRITES):
        try:
            await write()
            print("ok", flush=True)
        except (redis.RedisError, redis.RedisClusterException, glide.GlideError) as error:
            print(repr(error), file=sys.stderr)
        await asyncio.sleep(0.1)


asyncio.run(main())
