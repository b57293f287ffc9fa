#!/usr/bin/env python3
"""Sell what is in stock over gRPC: a watch, a lock, transactions, and a seller that lost its lock.

Make the stubs from the repository's `proto/` once, beside this file; then run it against any node:

    pip install grpcio grpcio-tools
    python3 -m grpc_tools.protoc -I proto --python_out=. --pyi_out=. --grpc_python_out=. \
        proto/kontiki/kv/v1/kv.proto proto/kontiki/lock/v1/lock.proto
    python3 orders.py [127.0.0.1:7379]
"""

import queue
import sys
import threading
import time
import uuid

import grpc

from kontiki.kv.v1 import kv_pb2, kv_pb2_grpc
from kontiki.lock.v1 import lock_pb2, lock_pb2_grpc

# After these a call may be sent again: it changed nothing, or it has an idempotency key.
AGAIN = (
    grpc.StatusCode.ABORTED,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.UNAVAILABLE,
)
TIMEOUT = 30.0


def transact(kv: kv_pb2_grpc.KvStub, request: kv_pb2.TxnRequest) -> kv_pb2.TxnResponse:
    """Run a transaction once, whatever becomes of connections and leaders meanwhile."""
    request.once.session = uuid.uuid4().bytes
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return kv.Txn(request, timeout=5)
        except grpc.RpcError as error:
            if error.code() not in AGAIN or time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def sell(
    kv: kv_pb2_grpc.KvStub, order: bytes, fence: kv_pb2.Fence
) -> kv_pb2.TxnResponse:
    """Take one piece off the stock and write the order down, or read what is left; only under the lock."""
    compare = kv_pb2.Compare(
        key=b"stock", relation=kv_pb2.Compare.RELATION_NOT_EQUAL, value=b"0"
    )
    take = kv_pb2.Operation(increment=kv_pb2.IncrementRequest(key=b"stock", by=-1))
    note = kv_pb2.Operation(put=kv_pb2.PutRequest(key=order, value=b"paid"))
    look = kv_pb2.Operation(get=kv_pb2.GetRequest(key=b"stock"))
    request = kv_pb2.TxnRequest(
        compare=[compare], success=[take, note], failure=[look], fence=fence
    )
    return transact(kv, request)


def acquire(locks: lock_pb2_grpc.LockStub, name: bytes) -> kv_pb2.Fence:
    """Take a lock for 10 seconds, waiting up to 30 for it; what writes must carry."""
    request = lock_pb2.AcquireRequest(
        name=name, owner=uuid.uuid4().bytes, ttl_ms=10_000, wait_ms=30_000
    )
    token = locks.Acquire(request, timeout=TIMEOUT + 5).token
    if token == 0:
        raise TimeoutError(f"{name!r} was not free in time")
    return kv_pb2.Fence(lock=name, token=token)


def follow(
    kv: kv_pb2_grpc.KvStub, prefix: bytes, changes: "queue.Queue[kv_pb2.Change | None]"
) -> None:
    """Hand on every change of the keys with a prefix, after a None that says that the watch has begun."""
    try:
        for number, response in enumerate(kv.Watch(kv_pb2.WatchRequest(prefix=prefix))):
            if number == 0:
                changes.put(None)
            for change in response.changes:
                changes.put(change)
    except grpc.RpcError as error:
        # The channel was closed: the program is over.
        if error.code() != grpc.StatusCode.CANCELLED:
            raise


def main() -> None:
    address = sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:7379"
    with grpc.insecure_channel(address) as channel:
        kv = kv_pb2_grpc.KvStub(channel)
        locks = lock_pb2_grpc.LockStub(channel)
        kv.Put(kv_pb2.PutRequest(key=b"stock", value=b"2"), timeout=5)
        changes: queue.Queue[kv_pb2.Change | None] = queue.Queue()
        threading.Thread(
            target=follow, args=(kv, b"order/", changes), daemon=True
        ).start()
        assert changes.get(timeout=TIMEOUT) is None

        first = acquire(locks, b"till")
        for number in range(1, 4):
            sold = sell(kv, b"order/%d" % number, first)
            if sold.succeeded:
                print(f"order {number}: sold, {sold.results[0].increment.value} left")
            else:
                print(f"order {number}: nothing left")
        for _ in range(2):
            change = changes.get(timeout=TIMEOUT)
            assert change is not None
            print(f"seen: {change.key.decode()} = {change.value.decode()}")

        # Another client has the lock now. The first seller may not know, so the store refuses it.
        locks.Release(lock_pb2.ReleaseRequest(name=b"till", token=first.token), timeout=5)
        second = acquire(locks, b"till")
        try:
            sell(kv, b"order/4", first)
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.FAILED_PRECONDITION
            print("the first seller is refused")
        locks.Release(lock_pb2.ReleaseRequest(name=b"till", token=second.token), timeout=5)


if __name__ == "__main__":
    main()
