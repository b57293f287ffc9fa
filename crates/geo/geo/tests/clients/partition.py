"""redis-py in two regions: partition.py PHASE EU_PORT US_PORT."""

import sys
from collections.abc import Callable

import redis


def connect(port: str, protocol: int) -> redis.Redis:
    return redis.Redis(
        port=int(port),
        host="127.0.0.1",
        username="app",
        password="secret",
        client_name="test",
        protocol=protocol,
        decode_responses=True,
        socket_timeout=60,
    )


def refused(call: Callable[[], object]) -> bool:
    try:
        call()
    except redis.ResponseError as error:
        return "needs coordination" in str(error)
    return False


def write(client: redis.Redis, name: str) -> None:
    pipeline = client.pipeline(transaction=False)
    for _ in range(100):
        pipeline.incr("visits")
    assert pipeline.execute() == list(range(1, 101))
    assert client.set("color", name)
    assert client.set(f"session:{name}", "token", ex=1000)
    assert client.sadd("online", name) == 1
    assert refused(lambda: client.set("lock", name, nx=True))
    transaction = client.pipeline()
    transaction.set("lock", name, nx=True)
    assert refused(transaction.execute)
    assert client.get("lock") is None
    transaction.incr("visits")
    transaction.decr("visits")
    assert transaction.execute() == [101, 100]


def main(phase: str, eu_port: str, us_port: str) -> None:
    eu, us = connect(eu_port, 2), connect(us_port, 3)
    if phase == "partitioned":
        write(eu, "eu")
        write(us, "us")
        assert eu.decrby("visits", 5) == 95
        assert eu.delete("doomed") == 1
        assert us.srem("online", "ann") == 1
        assert (eu.get("color"), us.get("doomed")) == ("eu", "v")
        return
    for client in (eu, us):
        assert client.get("visits") == "195"
        assert client.smembers("online") == {"eu", "us"}
        assert client.type("online") == "set"
        assert client.ttl("session:us") in range(1, 1011)
        sessions = sorted(client.scan_iter("session:*", count=1))
        assert sessions == ["session:eu", "session:us"]
        assert "connected_regions" in str(client.info())
        assert "incrby" in client.command()


if __name__ == "__main__":
    main(*sys.argv[1:])
