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
TIMEOUT_SECONDS = int(os.environ["TIMEOUT_SECONDS"])
WRITES = 1_500


async def connect() -> Callable[[], Awaitable[object]]:
    if KIND.startswith("glide"):
        roots = (
            glide.TlsAdvancedConfiguration(root_pem_cacerts=Path(CA).read_bytes()) if CA else None
        )
        configuration = glide.GlideClusterClientConfiguration(
            [glide.NodeAddress(*node) for node in NODES],
            use_tls=bool(CA),
            advanced_config=glide.AdvancedGlideClusterClientConfiguration(tls_config=roots),
            request_timeout=1_000 * TIMEOUT_SECONDS or None,
        )
        cluster = await glide.GlideClusterClient.create(configuration)
        return lambda: cluster.incr(KEY)
    options: dict[str, Any] = {"ssl": True, "ssl_ca_certs": CA} if CA else {}
    if TIMEOUT_SECONDS:
        options["socket_timeout"] = TIMEOUT_SECONDS
    if KIND == "redis-py sentinel":
        once = options | {"retry": None} if TIMEOUT_SECONDS else options
        client = redis.Sentinel(NODES, sentinel_kwargs=once, **options).master_for("mymaster")
    elif KIND == "redis-py plain":
        client = redis.Redis(*NODES[0], **options)
    else:
        client = redis.RedisCluster(*NODES[0], **options)
    return lambda: asyncio.to_thread(client.incr, KEY)


async def main() -> None:
    write = None
    for _ in range(WRITES):
        try:
            write = write or await connect()
            await write()
            print("ok", flush=True)
        except (redis.RedisError, redis.RedisClusterException, glide.GlideError) as error:
            print(repr(error), file=sys.stderr)
            if "recreated" in KIND:
                write = None
        await asyncio.sleep(0.1)


asyncio.run(main())
