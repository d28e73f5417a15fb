"""The Python rows of `spread_libraries`. The argument names the library."""

import sys

from checking import url

VALUES = {f"user{number}": f"value{number}" for number in range(32)}
KEYS = list(VALUES)
DELETED, KEPT = KEYS[:16], KEYS[16:]


def check_django(backend: str) -> None:
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(CACHES={"default": {"BACKEND": backend, "LOCATION": url(0)}})
    cache.set_many(VALUES)
    assert cache.get_many(KEYS) == VALUES
    cache.delete_many(DELETED)
    assert list(cache.get_many(KEYS)) == KEPT


def check_flask() -> None:
    from flask import Flask
    from flask_caching import Cache

    cache = Cache(Flask(__name__), config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url(0)})
    cache.set_many(VALUES)
    assert cache.get_dict(*KEYS) == VALUES
    cache.delete_many(*DELETED)
    assert [key for key, value in cache.get_dict(*KEYS).items() if value] == KEPT


if sys.argv[1] == "flask":
    check_flask()
elif sys.argv[1] == "django-redis":
    check_django("django_redis.cache.RedisCache")
else:
    check_django("django.core.cache.backends.redis.RedisCache")
