"""The Django site and the Celery application of whole_site.py. Both keep everything in database 0 of one server."""

import os
import sys
import uuid

from celery import Celery
from checking import PATIENCE, append, url
from django.http import HttpRequest, HttpResponse
from django.urls import path
from django.views.decorators.cache import cache_page

PAGE_BYTES = 200_000
# Longer than the check runs, so a key that is missing has not expired.
LIFE_SECONDS = 86_400

# An election on a busy machine can outlast redis-py's default timeout.
CACHES = {
    "default": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": url(0),
        "OPTIONS": {"socket_timeout": PATIENCE},
    }
}
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware"]
ROOT_URLCONF = __name__
ALLOWED_HOSTS = ["127.0.0.1"]
SECRET_KEY = "for this check only"

app = Celery(__name__, broker=url(0), backend=url(0))
app.conf.update(task_acks_late=True, result_expires=LIFE_SECONDS, redis_socket_timeout=PATIENCE)
app.conf.broker_transport_options = {"socket_timeout": PATIENCE}


@app.task
def record(name: str) -> str:
    append("celery.runs", name)
    return name


@cache_page(LIFE_SECONDS)
def page(request: HttpRequest, number: int) -> HttpResponse:
    """Each rendering differs."""
    return HttpResponse(os.urandom(PAGE_BYTES))


def visit(request: HttpRequest) -> HttpResponse:
    request.session["visits"] = request.session.get("visits", 0) + 1
    return visits(request)


def visits(request: HttpRequest) -> HttpResponse:
    return HttpResponse(str(request.session.get("visits", 0)))


def upload(request: HttpRequest) -> HttpResponse:
    """Makes the session as large as a page."""
    request.session["draft"] = os.urandom(PAGE_BYTES)
    return visit(request)


def logout(request: HttpRequest) -> HttpResponse:
    request.session.flush()
    return HttpResponse()


def order(request: HttpRequest, queue: str) -> HttpResponse:
    """Answers with the id of a new task, which is also the task's result."""
    name = str(uuid.uuid4())
    record.apply_async([name], task_id=name, queue=queue)
    return HttpResponse(name)


def handler500(request: HttpRequest) -> HttpResponse:
    return HttpResponse(f"{type(sys.exception()).__name__}: {sys.exception()}", status=500)


urlpatterns = [path(view.__name__, view) for view in (visit, visits, upload, logout)]
urlpatterns += [path("page/<int:number>", page), path("order/<queue>", order)]
