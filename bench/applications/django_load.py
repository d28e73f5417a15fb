"""A Django site with its sessions and its cache in Django's own Redis backend, called through WSGI."""

import io
import itertools
import random
from typing import Any

from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

from applications.forked_clients import Request, run_clients
from applications.measuring import Outcome, Run, expect

PROCESSES = 4
PAGES = 20


def content(number: int) -> str:
    return f"page {number} ".ljust(2000, "x")


def page(request: Any, number: int) -> Any:
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(f"{request.session['visits']} {cache.get(f'page:{number}')}")


urlpatterns = [path("<int:number>", page)]
settings.configure(
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache"}},
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="for this benchmark only",
    DEBUG_PROPAGATE_EXCEPTIONS=True,
)
application = get_wsgi_application()


def measure(run: Run) -> Outcome:
    """A request loads a session, reads a cached page and saves the session. Each process serves one visitor."""

    def prepare() -> Request:
        settings.CACHES["default"] |= {"LOCATION": f"redis://{run.address}", "KEY_PREFIX": run.prefix}
        cache.set_many({f"page:{number}": content(number) for number in range(PAGES)}, timeout=None)
        visits = itertools.count(1)
        environ = {"REQUEST_METHOD": "GET", "SERVER_NAME": "localhost", "SERVER_PORT": "80", "wsgi.input": io.BytesIO()}

        def request() -> None:
            number = random.randrange(PAGES)
            response = application(environ | {"PATH_INFO": f"/{number}"}, lambda _status, _headers: None)
            expect(response.content.decode(), f"{next(visits)} {content(number)}", "the page")
            environ["HTTP_COOKIE"] = f"sessionid={response.cookies['sessionid'].value}"
            response.close()

        return request

    return run_clients(run, PROCESSES, prepare)
