"""A private Slurm: munged, slurmctld and one slurmd on each node."""

import os
from pathlib import Path

from lab import HEAD, NODES, on, run, start, until


class Slurm:
    def __init__(self) -> None:
        here = Path.cwd()
        self.options = ["--on=slurm", "--worker-memory=200MiB", "--scheduler-arg=--time=10"]
        Path("munge.key").touch(0o600)
        Path("munge.key").write_bytes(os.urandom(128))
        files = [f"--{name}-file={here}/munge.{name}" for name in ["key", "pid", "seed"]]
        start("munged", "munged", "--foreground", "--force", "--socket=/run/munge.socket", *files)
        until("munged", Path("/run/munge.socket").exists)
        settings = [
            "ClusterName=lab",
            f"SlurmctldHost=head({HEAD})",
            "SlurmUser=root",
            "AuthInfo=socket=/run/munge.socket",
            f"StateSaveLocation={here}/state",
            f"SlurmdSpoolDir={here}/spool-%n",
            "SlurmdPidFile=/run/slurmd-%n.pid",
            "SlurmdParameters=config_overrides",
            "SchedulerParameters=batch_sched_delay=0,sched_interval=1",
            "ProctrackType=proctrack/linuxproc",
            "MailProg=/bin/true",
            "SelectType=select/linear",
            "PreemptType=preempt/partition_prio",
            "PreemptMode=CANCEL",
            "KillWait=2",
            *(f"NodeName={node} NodeAddr={ip} CPUs=1 RealMemory=500" for node, ip in NODES.items()),
            "PartitionName=low Nodes=ALL Default=YES PriorityTier=1",
            "PartitionName=high Nodes=ALL PriorityTier=2 PreemptMode=OFF",
        ]
        Path("slurm.conf").write_text("\n".join(settings) + "\n")
        # slurmd loads a cgroup plugin even if nothing uses it, and this one needs no set-up.
        Path("cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")
        os.environ["SLURM_CONF"] = str(here / "slurm.conf")
        start("slurmctld", "slurmctld", "-D")
        for node in NODES:
            Path(f"spool-{node}").mkdir()
            start(node, *on(node), "slurmd", "-D", "-N", node)
        until("idle nodes", lambda: run("sinfo", "-hN", "-plow", "-o%T").split() == ["idle"] * 2)
        print(run("sinfo", "--version").strip())

    def running(self) -> set[str]:
        return set(run("squeue", "-hr", "-plow", "--states=RUNNING", "-o%i").split())

    def preempt(self) -> None:
        """A job of higher priority takes a node for a moment."""
        run("sbatch", "--partition=high", "--output=/dev/null", "--wrap=true")

    def is_clean(self) -> bool:
        return not run("squeue", "-h").strip() and not list(Path().glob(".kontiki-*"))
