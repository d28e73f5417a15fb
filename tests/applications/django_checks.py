"""Django's own Redis backend: the cache API, cached pages and template fragments, and sessions."""

import asyncio
import itertools
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import date

import django
from checking import main, until, url
from django.conf import settings
from django.core.cache import cache, caches
from django.http import HttpResponse
from django.template import Context, Engine
from django.test import Client
from django.urls import path
from django.views.decorators.cache import cache_page

BACKEND = "django.core.cache.backends.redis.RedisCache"
settings.configure(
    CACHES={"default": {"BACKEND": BACKEND, "LOCATION": url(1)}, "sessions": {"BACKEND": BACKEND, "LOCATION": url(2)}},
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    SESSION_CACHE_ALIAS="sessions",
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["testserver"],
    SECRET_KEY="for these checks only",
)
django.setup()
renderings = itertools.count()


@cache_page(3600)
def page(request):
    return HttpResponse(str(next(renderings)))


def visits(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(str(request.session["visits"]))


def logout(request):
    request.session.flush()
    return HttpResponse()


urlpatterns = [path("page", page), path("visits", visits), path("logout", logout)]


class Cache(unittest.TestCase):
    def test_values_come_back_as_they_were_stored(self):
        for value in ["text", 42, -1.5, None, {"day": date(2020, 2, 29)}, bytes(range(256)) * 4096]:
            cache.set("value", value)
            self.assertEqual(cache.get("value", "missing"), value)
        self.assertTrue(cache.delete("value"))
        self.assertFalse(cache.delete("value"))
        self.assertEqual(cache.get("value", "missing"), "missing")

    def test_only_one_of_several_adds_succeeds(self):
        with ThreadPoolExecutor(8) as threads:
            added = list(threads.map(lambda number: cache.add("winner", number), range(8)))
        self.assertEqual(added.count(True), 1)
        self.assertEqual(cache.get_or_set("winner", -1), added.index(True))

    def test_many_keys_at_once(self):
        values = {f"many:{number}": number for number in range(200)}
        self.assertEqual(cache.set_many(values, 3600), [])
        self.assertEqual(cache.get_many([*values, "missing"]), values)
        cache.delete_many(list(values)[1:])
        self.assertEqual(cache.get_many(values), {"many:0": 0})

    def test_concurrent_increments_all_count(self):
        cache.set("counter", 0)
        with ThreadPoolExecutor(8) as threads:
            counts = sorted(threads.map(lambda _: cache.incr("counter"), range(200)))
        self.assertEqual(counts, list(range(1, 201)))
        self.assertEqual(cache.decr("counter", 50), 150)
        self.assertRaises(ValueError, cache.incr, "missing")

    def test_timeouts(self):
        cache.set("at once", 1, 0)
        self.assertFalse(cache.has_key("at once"))
        cache.set_many({"kept": 1, "touched": 1}, 3600)
        self.assertTrue(cache.touch("kept", None))
        self.assertTrue(cache.touch("touched", 1))
        self.assertFalse(cache.touch("missing", 1))
        cache.set("brief", 1, 1)
        until(lambda: cache.get_many(["kept", "touched", "brief"]) == {"kept": 1}, "two keys expire")

    def test_versions(self):
        cache.set("versioned", "old")
        self.assertEqual(cache.incr_version("versioned"), 2)
        self.assertEqual([cache.get("versioned", version=version) for version in (1, 2)], [None, "old"])

    def test_the_asynchronous_api(self):
        asyncio.run(cache.aset("async", [1, 2]))
        self.assertEqual(asyncio.run(cache.aget("async")), [1, 2])

    def test_clear_empties_one_cache_only(self):
        cache.set("cleared", 1)
        caches["sessions"].set("cleared", 2)
        cache.clear()
        self.assertEqual([cache.get("cleared"), caches["sessions"].get("cleared")], [None, 2])

    def test_a_page_is_rendered_once(self):
        first = Client().get("/page").content
        self.assertEqual(Client().get("/page").content, first)
        cache.clear()
        self.assertNotEqual(Client().get("/page").content, first)

    def test_a_template_fragment_is_rendered_once(self):
        engine = Engine(libraries={"cache": "django.templatetags.cache"})
        template = engine.from_string("{% load cache %}{% cache 3600 fragment %}{{ word }}{% endcache %}")
        self.assertEqual([template.render(Context({"word": word})) for word in ("one", "two")], ["one", "one"])

    def test_each_browser_has_its_session(self):
        one, other = Client(), Client()
        self.assertEqual([browser.get("/visits").content for browser in (one, one, other)], [b"1", b"2", b"1"])
        one.get("/logout")
        self.assertEqual([browser.get("/visits").content for browser in (one, other)], [b"1", b"2"])


if __name__ == "__main__":
    main()
