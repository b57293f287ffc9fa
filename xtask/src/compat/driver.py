"""What the Python drivers share; `harness.py` describes the protocol."""

import os
import sys
import time
import traceback
from collections.abc import Callable
from importlib.metadata import version

URL = os.environ["COMPAT_URL"]
JOBS = int(os.environ["COMPAT_JOBS"])
WORKER = int(os.environ["COMPAT_WORKER"])


def report(event: str) -> None:
    with open(os.environ["COMPAT_EVENTS"], "a") as events:
        events.write(f"{event}\n")


def perform(job: int) -> int:
    report(f"done {job}")
    return job


def main(
    package: str, submit: Callable[[int], object], work: Callable[[], object], step: int = 1
) -> None:
    """Runs the role in the first argument. `submit` submits `step` jobs, from the given one on."""
    if sys.argv[1] == "work":
        work()
        return
    report(f"version {version(package)}")
    for first in range(0, JOBS, step):
        while True:
            try:
                submit(first)
                break
            except Exception:
                traceback.print_exc()
                report("error")
                time.sleep(0.1)
        for job in range(first, min(first + step, JOBS)):
            report(f"acknowledged {job}")
