"""Runs jobs on a private Slurm or Kubernetes: check.py slurm|kubernetes PROGRAM.

Everything runs in new network, mount and PID namespaces and with an empty environment, so no other
cluster can be reached and no process is left behind.
"""

import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from kubernetes import Kubernetes
from lab import run, set_up_hosts, start, until
from slurm import Slurm

Cluster = Slurm | Kubernetes


def preempt(cluster: Cluster) -> None:
    """Preempts one of two workers, and waits for its replacement."""
    before = until("two workers", lambda: len(found := cluster.running()) == 2 and found)
    cluster.preempt()
    until("a replacement", lambda: len(found := cluster.running()) == 2 and found != before)


def finish(cluster: Cluster, job: subprocess.Popen[bytes], code: int, what: str) -> None:
    until(what, lambda: job.poll() is not None)
    assert job.returncode == code, Path("job.log").read_text()
    until("cleanup", cluster.is_clean)
    print("ok:", what, flush=True)


def mapreduce(cluster: Cluster) -> None:
    here = Path.cwd()
    Path("in.txt").write_text("".join(f"key{at % 10}\n" for at in range(1000)))
    Path("map.sh").write_text(
        f"touch {here}/started-$$; until [ -e {here}/go ]; do sleep 0.2; done; cat"
    )
    words = ["kontiki", "mr", "run", "--file=map.sh", "--map=sh map.sh", "--reduce=uniq -c"]
    words += ["--input=in.txt", "--workers=2", *cluster.options]

    job = start("job", *words, "--output=interrupted")
    until("a task", lambda: list(here.glob("started-*")))
    job.send_signal(signal.SIGINT)
    finish(cluster, job, 2, "an interrupted job removes its workers")

    for path in here.glob("started-*"):
        path.unlink()
    job = start("job", *words, "--output=out")
    until("two tasks", lambda: len(list(here.glob("started-*"))) >= 2)
    preempt(cluster)
    Path("go").touch()
    finish(cluster, job, 0, "MapReduce survives a preempted worker")
    lines = [line.split() for path in here.glob("out/mr-out-*") for line in path.open()]
    assert sorted(lines) == [["100", f"key{at}"] for at in range(10)], lines
    run("kontiki", "mr", "verify", "out")


def kmeans(cluster: Cluster) -> None:
    generator = random.Random(1)
    rows = (f"{generator.random()},{generator.random()}\n" for _ in range(2000))
    Path("points.csv").write_text("".join(rows))
    words = ["kontiki", "kmeans", "run", "--input=points.csv", "-k9", "--mappers=2"]
    words += ["--mini-batch=100", "--max-iterations=150"]
    run(*words, "--output=local")
    job = start("job", *words, *cluster.options, "--delay-ms=100", "--output=fit")
    until("an iteration", Path("fit/.checkpoint.json").exists)
    preempt(cluster)
    finish(cluster, job, 0, "k-means survives a preempted worker")
    for name in ["centroids.csv", "assignments.csv"]:
        assert Path("fit", name).read_bytes() == Path("local", name).read_bytes()


def failing_workers(cluster: Cluster) -> None:
    words = ["kontiki", "mr", "run", "wordcount", "--input=in.txt", "--output=none", "--workers=1"]
    job = start("job", *words, *cluster.options, "--worker-program=/no/program")
    finish(cluster, job, 2, "workers that cannot start fail the job")
    assert "workers failed on" in Path("job.log").read_text()


def main() -> None:
    scheduler, program = sys.argv[1:]
    if os.getpid() == 1:
        set_up_hosts()
        cluster = Slurm() if scheduler == "slurm" else Kubernetes()
        for check in [mapreduce, kmeans, failing_workers]:
            check(cluster)
        print(Path("job.log").read_text())
        return
    directory = Path(tempfile.mkdtemp(prefix="kontiki-schedulers-"))
    (directory / "kontiki").symlink_to(os.path.abspath(program))
    path = f"{directory}:{os.environ['PATH']}:/usr/sbin:/sbin"
    isolate = ["unshare", "--net", "--uts", "--pid", "--mount-proc", "--kill-child"]
    command = [*isolate, sys.executable, "-B", os.path.abspath(__file__), *sys.argv[1:]]
    environment = {"PATH": path, "HOME": str(directory), "TMPDIR": str(directory)}
    if subprocess.run(command, cwd=directory, env=environment).returncode != 0:
        sys.exit(f"failed; the logs are in {directory}")
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
