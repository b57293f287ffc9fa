"""Django's sessions and caches in two regions: django_regions.py PHASE EU_PORT US_PORT."""

import sys

import django
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches

BACKENDS = {
    "django": "django.core.cache.backends.redis.RedisCache",
    "django-redis": "django_redis.cache.RedisCache",
}
REGIONS = ("eu", "us")


def write(backend: str, region: str) -> None:
    cache = caches[f"{backend}:{region}"]
    settings.SESSION_CACHE_ALIAS = f"{backend}:{region}"
    session = SessionStore()
    session.create()
    session["region"] = region
    session.save()
    session.cycle_key()
    cache.set_many({f"session:{region}": session.session_key, "last": region}, 600)
    assert cache.add("hits", 0, 600)
    assert not cache.add("hits", 0, 600)
    assert [cache.incr("hits"), cache.incr("hits", 2)] == [1, 3]
    assert cache.touch("last", 900)


def read(backend: str, region: str) -> None:
    cache = caches[f"{backend}:{region}"]
    settings.SESSION_CACHE_ALIAS = f"{backend}:{region}"
    assert cache.get("hits") == 6
    for origin in REGIONS:
        assert SessionStore(cache.get(f"session:{origin}"))["region"] == origin


def main(phase: str, *ports: str) -> None:
    configured = {
        f"{backend}:{region}": {
            "BACKEND": path,
            "LOCATION": f"redis://127.0.0.1:{port}",
            "KEY_PREFIX": backend,
        }
        for backend, path in BACKENDS.items()
        for region, port in zip(REGIONS, ports, strict=True)
    }
    settings.configure(SECRET_KEY="test", CACHES=configured)
    django.setup()
    for backend in BACKENDS:
        for region in REGIONS:
            (write if phase == "partitioned" else read)(backend, region)


if __name__ == "__main__":
    main(*sys.argv[1:])
