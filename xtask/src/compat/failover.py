"""Kills or freezes the node that Redis's client libraries use, and measures when writes resume.

Each program in `failover_clients` takes a kind of client, a CA file or "", and the nodes' ports.
It increments the key $KEY ten times a second, and prints `ok` for each success. Unless
$TIMEOUT_SECONDS is 0, it sets that timeout as docs/database/failover.md describes. The exit code is
1 if a client's writes pause for more than five seconds and three timeouts.

It needs redis-py and valkey-glide in this Python, ioredis and redis in NODE_PATH, Cargo, and
Debian's ruby-redis, php-cli and php-redis.
"""

import argparse
import contextlib
import itertools
import os
import re
import select
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from balancer import balancer
from harness import HERE, Process, free_ports, stop

PAUSE_SECONDS_MAX = 5
START_SECONDS = 120
# A client may wait for a frozen node as its master, as a sentinel, and as a seed.
TIMEOUTS_MAX = 3
OBSERVED_SECONDS = 25

PYTHON = [sys.executable, str(HERE / "failover_clients/client.py")]
NODE = ["node", str(HERE / "failover_clients/client.js")]
RUBY = ["ruby", str(HERE / "failover_clients/client.rb")]
PHP = ["php", str(HERE / "failover_clients/client.php")]
RUST_TARGET = HERE.parents[2] / "target/failover-client"
RUST = [str(RUST_TARGET / "debug/failover-client")]

# A "recreated" client connects again after an error.
CLIENTS = {
    "redis-py sentinel": PYTHON,
    "redis-py cluster": PYTHON,
    "glide cluster": PYTHON,
    "glide cluster recreated": PYTHON,
    "ioredis sentinel": NODE,
    "ioredis cluster": NODE,
    "node-redis sentinel": NODE,
    "node-redis cluster with refresh": NODE,
    "node-redis cluster recreated": NODE,
    "redis-rs sentinel recreated": RUST,
    "redis-rs async cluster": RUST,
    "redis-rs blocking cluster recreated": RUST,
    "redis-rb sentinel": RUBY,
    "redis-rb cluster": RUBY,
    "phpredis sentinel recreated": PHP,
    "phpredis cluster recreated": PHP,
}

# These keep dialling the dead node, so they need an address that all nodes share.
REDIALLING = {
    "node-redis cluster": NODE,
    "redis-rs blocking cluster": RUST,
    "phpredis cluster": PHP,
    "redis-py plain": PYTHON,
    "ioredis plain": NODE,
    "node-redis plain": NODE,
    "node-redis plain recreated": NODE,
}

# Whatever their settings, these stay on a frozen node.
STAYING = {
    "glide cluster",
    "node-redis cluster",
    "node-redis cluster with refresh",
    "node-redis plain",
}

# These check a sentinel's ROLE, so they need the ports of --sentinel-listen.
CHECKING_ROLE = {"redis-rs sentinel recreated"}


def spawn(stack: contextlib.ExitStack, command: list[str], log: Path) -> Process:
    with open(log, "wb") as errors:
        process = subprocess.Popen(
            command,
            env=os.environ | {"KEY": log.stem},
            stdout=subprocess.PIPE,
            stderr=errors,
            start_new_session=True,
        )
    stack.callback(stop, process)
    return process


def leader(ports: list[int], ca: str) -> int:
    """Waits for a leader, and returns its position."""
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        for nth, port in enumerate(ports):
            with contextlib.suppress(OSError):
                connection = socket.create_connection(("127.0.0.1", port), START_SECONDS)
                if ca:
                    context = ssl.create_default_context(cafile=ca)
                    connection = context.wrap_socket(connection, server_hostname="127.0.0.1")
                with connection:
                    connection.sendall(b"SET ready 1\r\nINFO kontiki\r\nQUIT\r\n")
                    if b"raft_role:leader" in connection.makefile("rb").read():
                        return nth
        time.sleep(0.2)
    raise RuntimeError("the cluster has no leader")


def pauses(clients: dict[str, Process], fail: Callable[[], None]) -> dict[str, float]:
    """Calls `fail` once all clients write, and returns the longest pause of each after that."""
    names = {it.stdout.fileno(): name for name, it in clients.items() if it.stdout}
    writes: dict[str, list[float]] = {name: [] for name in clients}

    def observe(seconds: float, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + seconds
        while not is_done() and time.monotonic() < deadline:
            for pipe in select.select(list(names), [], [], 0.1)[0]:
                if not (output := os.read(pipe, 4096)):
                    del names[pipe]
                elif b"ok" in output.splitlines():
                    writes[names[pipe]].append(time.monotonic())

    observe(START_SECONDS, lambda: all(writes[name] for name in names.values()))
    fail()
    writes.update({name: [time.monotonic()] for name in clients})
    observe(OBSERVED_SECONDS, lambda: False)
    return {
        name: max(end - start for start, end in itertools.pairwise([*times, time.monotonic()]))
        for name, times in writes.items()
    }


def run(options: argparse.Namespace, stack: contextlib.ExitStack) -> dict[str, float]:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    binary, first, ca, tls = os.path.abspath(options.binary), free_ports(12), "", []
    if options.tls:
        for words in (["init"], ["node", "localhost", "127.0.0.1"]):
            subprocess.run([binary, "cert", *words], cwd=directory, check=True, capture_output=True)
        ca, tls = f"{directory}/localhost/ca.crt", [f"--tls-dir={directory}/localhost"]
    ports = [first, first + 1, first + 2]
    sentinels = [port + 9 for port in ports]
    mappings = [stack.enter_context(contextlib.ExitStack()) for _ in ports]
    backends = [list(ports), list(sentinels)]

    def publish(own: list[int]) -> list[int]:
        if options.addresses == "mapped":
            return [mappings[nth].enter_context(balancer([port])) for nth, port in enumerate(own)]
        if options.addresses == "shared":
            return [stack.enter_context(balancer(own))] * len(own)
        return list(own)

    public, public_sentinels = map(publish, backends)
    peers = ",".join(f"{nth + 1}=127.0.0.1:{port + 3}" for nth, port in enumerate(ports))
    nodes = []
    for nth, port in enumerate(ports):
        command = [binary, "serve", f"--node-id={nth + 1}", f"--peers={peers}", *tls]
        command += [f"--data-dir={directory}/{nth}", f"--resp-listen=127.0.0.1:{port}"]
        command += [f"--grpc-listen=127.0.0.1:{port + 3}", f"--http-listen=127.0.0.1:{port + 6}"]
        command.append(f"--sentinel-listen=127.0.0.1:{sentinels[nth]}")
        if public != ports:
            command.append(f"--resp-advertise=127.0.0.1:{public[nth]}")
        nodes.append(spawn(stack, command, options.logs / f"node {nth + 1}.log"))
    leader(ports, ca)
    for group in range(2, options.groups + 1):
        join = [binary, "shard", "join", str(group), "--nodes=1,2,3", *tls]
        subprocess.run([*join, f"--endpoint=127.0.0.1:{first + 3}"], check=True)
    victim = leader(ports, ca)
    for own in backends:
        own.insert(0, own.pop(victim))

    def seeds(name: str) -> list[str]:
        known = public_sentinels if name in CHECKING_ROLE else public
        seed = known[victim - 1] if options.follower_first else known[victim]
        return [str(port) for port in dict.fromkeys([seed, *known])]

    programs = CLIENTS | (REDIALLING if options.addresses == "shared" else {})
    if options.frozen:
        # node-redis keeps its connection as long as the master's address is the same.
        other = "node-redis sentinel" if options.addresses == "shared" else "redis-rb cluster"
        programs = {name: it for name, it in programs.items() if name not in STAYING | {other}}
    clients = {
        name: spawn(stack, [*program, name, ca, *seeds(name)], options.logs / f"{name}.log")
        for name, program in programs.items()
        if re.search(options.clients, name)
    }

    def fail() -> None:
        if leader(ports, ca) != victim:
            raise RuntimeError("the leader changed before it was made to fail")
        if options.frozen:
            nodes[victim].send_signal(signal.SIGSTOP)
            # Its kernel still accepts connections, so a load balancer needs a health check.
            for own in backends:
                del own[0]
        else:
            mappings[victim].close()
            nodes[victim].kill()

    return pauses(clients, fail)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--groups", type=int, default=1)
    parser.add_argument("--tls", action="store_true")
    parser.add_argument(
        "--addresses",
        choices=["direct", "mapped", "shared"],
        default="direct",
        help="the nodes' own ports, a port mapping for each, or one load balancer",
    )
    parser.add_argument("--frozen", action="store_true", help="send SIGSTOP instead of SIGKILL")
    parser.add_argument("--follower-first", action="store_true", help="in the clients' seeds")
    parser.add_argument("--timeout", type=int, default=0, help="seconds; 0 keeps the defaults")
    parser.add_argument("--clients", default="", help="a regular expression for their names")
    parser.add_argument("--logs", type=Path, default=Path("target/failover"))
    options = parser.parse_args()
    options.logs.mkdir(parents=True, exist_ok=True)
    os.environ["TIMEOUT_SECONDS"] = str(options.timeout)
    if options.frozen and not options.clients:
        options.clients = "^(?!redis-rs)"  # Its program sets no timeouts.
    programs = (CLIENTS | REDIALLING).items()
    if any(program == RUST and re.search(options.clients, name) for name, program in programs):
        build = ["cargo", "build", "--quiet", "--locked", f"--target-dir={RUST_TARGET}"]
        subprocess.run(build, cwd=HERE / "failover_clients", check=True)
    with contextlib.ExitStack() as stack:
        measured = run(options, stack)
    for name, seconds in measured.items():
        print(f"{name}: {seconds:.1f} s")
    return int(max(measured.values()) > PAUSE_SECONDS_MAX + TIMEOUTS_MAX * options.timeout)


if __name__ == "__main__":
    sys.exit(main())
