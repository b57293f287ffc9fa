"""A task's program that has the fork server do its work. Usage: _stub.py SOCKET SCRIPT ARGUMENT..

Its start-up time is part of every task's, so it avoids even `socket` and `pickle`.
"""

import _socket
import marshal
import os
import sys


def is_forked(server: _socket.socket, address: str, arguments: list[str]) -> bool:
    """Passes this process's pipes and settings. Unless this succeeds, the pipes are untouched."""
    pipes = b"".join(number.to_bytes(4, sys.byteorder) for number in range(3))
    try:
        server.connect(address)
        server.sendmsg([b"."], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, pipes)])
        server.sendall(marshal.dumps((arguments, dict(os.environ), os.getcwd(), os.getpgrp())))
        server.shutdown(_socket.SHUT_WR)
        return bool(server.recv(1))
    except OSError:
        return False


def main(address: str, *arguments: str) -> None:
    server = _socket.socket(_socket.AF_UNIX)
    if not is_forked(server, address, list(arguments)):
        os.execv(sys.executable, [sys.executable, *arguments])
    if status := server.recv(1):
        os._exit(status[0])
    sys.exit("the task's process crashed or was killed, perhaps for lack of memory")


if __name__ == "__main__":
    main(*sys.argv[1:])
