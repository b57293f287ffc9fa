"""Runs Redis applications on three nodes, kills the leader halfway, and counts lost jobs.

Each application has a driver with two roles. `produce` submits the jobs one by one, and repeats a
submission that fails. `work` runs them, in two processes that are restarted if they exit, as a
supervisor would. The producer and one worker use the node that is killed, through a load balancer.
A third role, `drain`, fills a queue and empties it with one call. All get these variables:

    COMPAT_URL      the address of their node
    COMPAT_JOBS     the number of jobs
    COMPAT_WORKER   0 or 1
    COMPAT_EVENTS   a FIFO for the lines `version V`, `ready`, `acknowledged N`, `done N`, `error`
"""

import argparse
import contextlib
import os
import random
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from balancer import balancer

HERE = Path(__file__).resolve().parent

# Frameworks take up to about two minutes to reclaim the job of a worker that has failed.
STALL_SECONDS = 180

DRIVERS = {
    "celery": "celery_driver.py",
    "rq": "rq_driver.py",
    "arq": "arq_driver.py",
    "dramatiq": "dramatiq_driver.py",
    "django-redis": "django_driver.py",
    "bullmq": "bullmq_driver.js",
    "socket-io": "socketio_driver.js",
    "sidekiq": "sidekiq_driver.rb",
    "laravel": "laravel_driver.php",
}

DRAINING = {"bullmq", "rq"}

# Their workers use the surviving nodes: as with Redis, a job whose delivery is cut off is lost.
AT_MOST_ONCE = {"celery", "sidekiq", "socket-io"}

Process = subprocess.Popen[bytes]


@dataclass
class Node:
    port: int
    pid: int

    def leads(self) -> bool:
        with socket.create_connection(("127.0.0.1", self.port), STALL_SECONDS) as connection:
            connection.sendall(b"INFO kontiki\r\nQUIT\r\n")
            return b"raft_role:leader" in connection.makefile("rb").read()


@dataclass
class Tally:
    version: str = ""
    ready: int = 0
    acknowledged: set[int] = field(default_factory=set)
    done: Counter[int] = field(default_factory=Counter)
    errors: int = 0
    restarts: int = 0
    seconds: float = 0
    has_drained: bool | None = None

    def add(self, event: str) -> None:
        match event.split():
            case ["version", version]:
                self.version = version
            case ["ready"]:
                self.ready += 1
            case ["acknowledged", job]:
                self.acknowledged.add(int(job))
            case ["done", job]:
                self.done[int(job)] += 1
            case ["error"]:
                self.errors += 1
            case _:
                raise ValueError(f"unknown event {event!r}")

    def lost(self) -> set[int]:
        return self.acknowledged - self.done.keys()

    def passes(self, jobs: int) -> bool:
        return len(self.acknowledged) == jobs and not self.lost() and self.has_drained is not False


def stop(process: Process) -> None:
    """Kills a process that has its own process group, and its children."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def free_ports(count: int) -> int:
    """The first of some consecutive free ports, below those that outgoing connections take."""
    for first in random.sample(range(10_000, 20_000, count), 100):
        with contextlib.suppress(OSError):
            for port in range(first, first + count):
                socket.create_server(("127.0.0.1", port)).close()
            return first
    raise RuntimeError("no free ports")


@contextlib.contextmanager
def cluster(binary: str, groups: int, directory: Path) -> Iterator[list[Node]]:
    command = [binary, "up", f"--groups={groups}", f"--data-dir={directory / 'data'}"]
    first = free_ports(9)
    command += [f"--resp-port={first}", f"--grpc-port={first + 3}", f"--http-port={first + 6}"]
    with open(directory / "cluster.log", "wb") as log:
        up = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, start_new_session=True)
    try:
        assert up.stdout
        nodes = []
        while not (line := up.stdout.readline()).startswith(b"ready"):
            if not line:
                raise RuntimeError(f"the cluster did not start: see {directory}/cluster.log")
            if row := re.match(rb" *\d+ +(\d+) +\d+ +\d+ +(\d+) ", line):
                nodes.append(Node(int(row[1]), int(row[2])))
        yield nodes
    finally:
        up.terminate()
        up.communicate()


class Run:
    """One application on one cluster."""

    def __init__(self, options: argparse.Namespace, name: str, directory: Path) -> None:
        driver = HERE / DRIVERS[name]
        python = options.arq_python if name == "arq" else options.python
        interpreters = {".py": python, ".js": "node", ".rb": "ruby", ".php": "php"}
        self.command = [interpreters[driver.suffix], str(driver)]
        self.name = name
        self.jobs: int = options.jobs
        self.drained_jobs: int = options.drain
        self.has_backlog: bool = options.backlog
        self.directory = directory
        self.tally = Tally()
        self.unread = b""
        os.mkfifo(directory / "events")
        # Also open for writing, so that it has no end while no driver has it open.
        self.events = os.open(directory / "events", os.O_RDWR)

    def start(self, role: str, port: int, worker: int, jobs: int = 0) -> Process:
        variables = {
            "COMPAT_URL": f"redis://127.0.0.1:{port}/1",
            "COMPAT_JOBS": str(jobs or self.jobs),
            "COMPAT_WORKER": str(worker),
            "COMPAT_EVENTS": str(self.directory / "events"),
            "PYTHONPYCACHEPREFIX": sys.pycache_prefix or str(self.directory / "pycache"),
        }
        with open(self.directory / f"{role}-{worker}.log", "ab") as log:
            return subprocess.Popen(
                [*self.command, role],
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def read_events(self) -> None:
        """Waits for events, but returns in time to notice that a worker has exited."""
        if select.select([self.events], [], [], 0.5)[0]:
            *lines, self.unread = (self.unread + os.read(self.events, 4096)).split(b"\n")
            for line in lines:
                self.tally.add(line.decode())

    def run(self, nodes: list[Node]) -> Tally:
        victim = next((node for node in nodes if node.leads()), nodes[0])
        survivors = [node.port for node in nodes if node is not victim]
        with balancer([victim.port, *survivors]) as balanced:
            ports = survivors if self.name in AT_MOST_ONCE else [balanced, survivors[1]]
            self.run_jobs(victim, balanced, ports)
        if self.drained_jobs and self.name in DRAINING:
            self.tally.has_drained = self.drain(survivors[0])
        return self.tally

    def drain(self, port: int) -> bool:
        process = self.start("drain", port, 0, self.drained_jobs)
        try:
            return process.wait(STALL_SECONDS + self.drained_jobs / 100) == 0
        except subprocess.TimeoutExpired:
            return False
        finally:
            stop(process)

    def run_jobs(self, victim: Node, producer_port: int, ports: list[int]) -> None:
        tally = self.tally
        workers: list[Process] = []
        producer, is_killed = None, False
        progress, began = (0, 0), time.monotonic()
        progressed = began
        try:
            while not tally.passes(self.jobs) and time.monotonic() < progressed + STALL_SECONDS:
                if not workers and (not self.has_backlog or len(tally.acknowledged) == self.jobs):
                    workers = [self.start("work", port, nth) for nth, port in enumerate(ports)]
                if not producer and (self.has_backlog or tally.ready >= len(workers)):
                    producer, began = self.start("produce", producer_port, 0), time.monotonic()
                self.read_events()
                if progress != (now := (len(tally.acknowledged), len(tally.done))):
                    progress, progressed = now, time.monotonic()
                if not is_killed and len(tally.acknowledged) >= self.jobs // 2:
                    os.kill(victim.pid, signal.SIGKILL)
                    is_killed = True
                for nth, worker in enumerate(workers):
                    if worker.poll() is not None:
                        stop(worker)
                        workers[nth] = self.start("work", ports[nth], nth)
                        tally.restarts += 1
                if producer and producer.poll():
                    break
                if tally.restarts and not (producer and tally.ready):
                    break
        finally:
            for process in [*workers, *filter(None, [producer])]:
                stop(process)
            os.close(self.events)
        tally.seconds = time.monotonic() - began


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--python", default=sys.executable)
    parser.add_argument("--arq-python", default=sys.executable)
    parser.add_argument("--groups", type=int, default=1)
    parser.add_argument("--jobs", type=int, default=1000)
    parser.add_argument("--drain", type=int, default=0, help="the jobs of the role `drain`")
    parser.add_argument(
        "--backlog",
        action="store_true",
        help="start the workers after the last submission, so the leader dies with jobs queued",
    )
    parser.add_argument("applications", nargs="+", choices=DRIVERS)
    options = parser.parse_args()
    titles = ["application", "version", "acknowledged", "lost", "ran twice"]
    titles += ["failed submissions", "worker restarts", "seconds", "drained"]
    print(f"| {' | '.join(titles)} |\n|{' --- |' * len(titles)}", flush=True)
    failures = []
    for name in options.applications:
        directory = Path(tempfile.mkdtemp(prefix=f"compat-{name}-"))
        with cluster(options.binary, options.groups, directory) as nodes:
            tally = Run(options, name, directory).run(nodes)
        repeated = sum(count > 1 for count in tally.done.values())
        cells = [name, tally.version, len(tally.acknowledged), len(tally.lost()), repeated]
        cells += [tally.errors, tally.restarts, f"{tally.seconds:.1f}"]
        cells += [{None: "", True: options.drain, False: "failed"}[tally.has_drained]]
        print(f"| {' | '.join(map(str, cells))} |", flush=True)
        if tally.passes(options.jobs):
            shutil.rmtree(directory)
        else:
            lost = sorted(tally.lost())[:10]
            failures.append(f"{name} failed; lost jobs: {lost}; logs and data: {directory}")
    for failure in failures:
        print(failure, file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
