"""arq, whose workers claim a job by watching a key that exists only while the job runs."""

import asyncio
from functools import cache
from typing import Any

import driver
from arq import Worker, create_pool, func
from arq.connections import RedisSettings
from arq.constants import job_key_prefix, result_key_prefix

settings = RedisSettings.from_dsn(driver.URL)
loop = asyncio.new_event_loop()
asyncio.set_event_loop(loop)


async def perform(_context: object, job: int) -> int:
    return driver.perform(job)


@cache
def pool() -> Any:
    return loop.run_until_complete(create_pool(settings))


def submit(job: int) -> None:
    if loop.run_until_complete(pool().enqueue_job("perform", job, _job_id=str(job))) is None:
        # arq takes a connection that breaks during EXEC for a job that exists already.
        keys = (f"{job_key_prefix}{job}", f"{result_key_prefix}{job}")
        if not loop.run_until_complete(pool().exists(*keys)):
            raise ConnectionError(f"job {job} was not enqueued")


def work() -> None:
    worker = Worker([func(perform)], redis_settings=settings, job_timeout=5, poll_delay=0.05)
    driver.report("ready")
    worker.run()


if __name__ == "__main__":
    driver.main("arq", submit, work)
