"""Dramatiq, whose one script uses keys that it does not declare."""

import signal

import dramatiq
import driver
from dramatiq.brokers.redis import RedisBroker

# Maintenance requeues the messages of workers without a heartbeat. Its chance is per million.
broker = RedisBroker(url=driver.URL, heartbeat_timeout=5_000, maintenance_chance=100_000)


def run(job: int) -> None:
    driver.perform(job)


perform = dramatiq.actor(run, broker=broker)


def submit(job: int) -> None:
    perform.send_with_options(args=(job,), delay=50 if job % 100 == 1 else None)


def work() -> None:
    dramatiq.Worker(broker, worker_threads=4).start()
    driver.report("ready")
    signal.pause()


if __name__ == "__main__":
    driver.main("dramatiq", submit, work)
