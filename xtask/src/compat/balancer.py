"""A TCP load balancer, for applications that take only one address."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator


def relay(source: socket.socket, target: socket.socket) -> None:
    """Copies until the source ends or either side fails, which ends the other direction too."""
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def balancer(ports: list[int]) -> Iterator[int]:
    """A port whose connections go to the first of these that accepts them."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            for port in ports:
                with socket.socket() as node:
                    if node.connect_ex(("127.0.0.1", port)) == 0:
                        replies = threading.Thread(target=relay, args=(node, self.request))
                        replies.start()
                        relay(self.request, node)
                        replies.join()
                        return

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = 128

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
