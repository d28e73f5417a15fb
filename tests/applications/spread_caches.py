"""The loads of Django's own cache backend and of django-redis for `spread`."""

import os
import random

import redis
from checking import append
from django.conf import settings
from django.core.cache import cache
from loads import patient_url, round_numbers

NAME = os.environ["APPLICATION"]
# `clear` is FLUSHDB in both backends, so only a cache that is never cleared can share the queues' database.
URL = patient_url({"large-cache": 0, "django": 3, "django-redis": 4}[NAME])
BACKEND = "django_redis.cache.RedisCache" if NAME == "django-redis" else "django.core.cache.backends.redis.RedisCache"
BATCH_KEYS = 16
PAGE_BYTES = 8000


def check_holds(expected: dict[str, bytes], asked: list[str]) -> None:
    found = cache.get_many(asked)
    wrong = [key for key in asked if found.get(key) != expected.get(key)]
    assert not wrong, f"VIOLATION: wrong values for {wrong}; of these, {found.keys() & wrong} exist"


def batch(kind: str, number: int, value_bytes: int) -> dict[str, bytes]:
    keys = (f"{kind}:{number}:{index}" for index in range(BATCH_KEYS))
    return {key: random.Random(key).randbytes(value_bytes) for key in keys}


def set_and_delete() -> None:
    for number in round_numbers():
        users, posts, tags = (batch(kind, number, 20) for kind in ("user", "post", "tag"))
        keys = [*users, *posts, *tags]
        cache.set_many(users | posts | tags)
        check_holds(users | posts | tags, keys)
        cache.delete_many(list(users))
        check_holds(posts | tags, keys)
        assert cache.add("visits", number) and cache.incr("visits") == number + 1
        if NAME == "django-redis":
            cache.delete_pattern("post:*")
            check_holds(tags, keys)
        cache.clear()
        check_holds({}, keys)
        append(f"{NAME}.runs", number)
    print(f"{number + 1} rounds")


def fill_and_read() -> None:
    """The first round comes when the cache is full, and all pages are read after the last round."""
    batch_count = int(os.environ["CACHED_BYTES"]) // (BATCH_KEYS * PAGE_BYTES)
    batches = [batch("page", number, PAGE_BYTES) for number in range(batch_count)]
    for pages in batches:
        cache.set_many(pages, timeout=86400)
        append(f"{NAME}.filled", len(pages))
    for number in round_numbers():
        pages = batches[number % batch_count]
        check_holds(pages, list(pages))
        append(f"{NAME}.runs", number)
    for pages in batches:
        check_holds(pages, list(pages))
    held_bytes = batch_count * BATCH_KEYS * PAGE_BYTES
    maxmemory = int(redis.Redis.from_url(URL).config_get("maxmemory")["maxmemory"])
    assert held_bytes > maxmemory, f"maxmemory is {maxmemory}"
    print(f"{held_bytes:,} bytes of values read back; a node's maxmemory is {maxmemory:,}")


if __name__ == "__main__":
    settings.configure(CACHES={"default": {"BACKEND": BACKEND, "LOCATION": URL}})
    if NAME == "large-cache":
        fill_and_read()
    else:
        set_and_delete()
