"""Three hosts on one machine: this process is `head`, with `node1` and `node2` on a bridge."""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

HEAD = "10.77.0.1"
NODES = {"node1": "10.77.0.2", "node2": "10.77.0.3"}
DEADLINE_SECONDS = 180


def run(*command: object) -> str:
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def start(log: str, *command: object) -> subprocess.Popen[bytes]:
    """Starts a process. All processes end with the PID namespace."""
    with open(f"{log}.log", "ab") as file:
        words = [str(word) for word in command]
        return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def on(node: str) -> list[str]:
    """The words before a command that is to run in a node's network."""
    return ["nsenter", f"--net=/run/netns/{node}"]


def until(what: str, probe: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not (found := probe()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.2)
    return found


def set_up_hosts() -> None:
    """Must be called in new network, mount and UTS namespaces."""
    for directory in ["/run", "/sys/fs/cgroup"]:
        run("mount", "-t", "tmpfs", "tmpfs", directory)
    hosts = {"localhost": "127.0.0.1", "head": HEAD, **NODES}
    Path("hosts").write_text("".join(f"{ip} {name}\n" for name, ip in hosts.items()))
    run("mount", "--bind", os.path.abspath("hosts"), "/etc/hosts")
    run("hostname", "head")
    run("ip", "link", "add", "lab", "type", "bridge")
    run("ip", "address", "add", f"{HEAD}/24", "dev", "lab")
    for link in ["lo", "lab"]:
        run("ip", "link", "set", link, "up")
    for node, ip in NODES.items():
        run("ip", "netns", "add", node)
        run("ip", "link", "add", node, "type", "veth", "peer", "name", "eth0", "netns", node)
        run("ip", "link", "set", node, "master", "lab", "up")
        run(*on(node), "ip", "address", "add", f"{ip}/24", "dev", "eth0")
        for link in ["lo", "eth0"]:
            run(*on(node), "ip", "link", "set", link, "up")
