"""RQ, with jobs that are retried if their worker fails."""

import sys

import driver
from redis import Redis
from rq import Queue, Retry, SimpleWorker

connection = Redis.from_url(driver.URL)
queue = Queue(connection=connection, default_timeout=10)


def submit(job: int) -> None:
    queue.enqueue(driver.perform, job, retry=Retry(max=3), at_front=job % 10 == 0)


def work() -> None:
    worker = SimpleWorker([queue], connection=connection, maintenance_interval=5, worker_ttl=20)
    driver.report("ready")
    worker.work(logging_level="WARNING")


def drain() -> None:
    large, keys = Queue("large", connection=connection), connection.dbsize()
    large.enqueue_many([Queue.prepare_data(driver.perform, (job,)) for job in range(driver.JOBS)])
    assert large.empty() == driver.JOBS
    assert large.count == 0 and connection.dbsize() <= keys


if __name__ == "__main__":
    if sys.argv[1] == "drain":
        drain()
    else:
        driver.main("rq", submit, work)
