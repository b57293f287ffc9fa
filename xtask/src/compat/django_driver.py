"""django-redis: a job is a cache entry, written under a lock and read back after the failover."""

import signal
import time

import django
import driver
from django.conf import settings
from django.core.cache import cache

BACKEND = "django_redis.cache.RedisCache"


def submit(job: int) -> None:
    with cache.lock("lock", timeout=3):
        cache.set(f"job:{job}", {"job": job}, timeout=3_600)
        cache.incr("submissions", ignore_key_check=True)


def work() -> None:
    driver.report("ready")
    while f"job:{driver.JOBS - 1}" not in cache:
        time.sleep(0.2)
    for entry in cache.get_many(list(cache.iter_keys("job:*"))).values():
        if entry["job"] % 2 == driver.WORKER:
            driver.perform(entry["job"])
    signal.pause()


if __name__ == "__main__":
    settings.configure(CACHES={"default": {"BACKEND": BACKEND, "LOCATION": driver.URL}})
    django.setup()
    driver.main("django-redis", submit, work)
