"""Runs a whole application on three limited nodes, with the value of --evict-only that the manual gives for Django.

A Django site keeps its page cache, its sessions and its Celery tasks in one database, beside redis-py's locks. Ten
times a node's capacity goes through the page cache, and the leader is killed on the way. Nothing but pages may be lost,
and no write may be refused. Then sessions fill the nodes: the pages must go first, and only then may writes be refused.

It needs memory cgroups, Sidekiq, and a Python that has requirements.txt installed.
"""

import argparse
import http.client
import itertools
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, chdir, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import redis
from checking import PATIENCE, print_logs, read, running, until
from loads import patient_url
from redis.lock import Lock
from servers import Nodes, ProxiedNodes, choose_port

# isort: split
# The module `servers` has put bench/ on the path.
from harness.cgroups import Cgroup
from harness.client import LOOPBACK
from harness.nodes import MB, Node, wait_until_ready

HERE = Path(__file__).resolve().parent
MANUAL = HERE.parent.parent / "docs/use/caching.md"
EVICT_ONLY = ":1:,keep=:1:django.contrib.sessions.cache"
PAGE_KEYS = ":1:views.decorators.cache.*"
LIMIT_BYTES = 128 * MB
# The pages that go through the cache, in multiples of the data that a node can hold.
FLOOD_TIMES = 10
# So many sessions, locks and waiting tasks are made first and then left alone, which makes them any policy's victims.
IDLE_COUNT = 200
VISITOR_COUNT = 3
# A visitor loads so many new pages for each session, task and lock that it adds.
PAGES_PER_ROUND = 10
LOCK_SECONDS = 3600
# No worker takes tasks from this queue until the end.
WAITING_QUEUE = "later"
# The site's port lies this far above the first node's.
SITE_PORT_OFFSET = 5
# What each library prints if the server may evict its keys.
WARNINGS = {"BullMQ": "Eviction policy is", "Sidekiq": "will evict Sidekiq data"}


class LimitedNodes(ProxiedNodes):
    """Each node runs in a cgroup of its own."""

    def start(self) -> None:
        hosts = [(LOOPBACK, Cgroup(self.launch.stack, LIMIT_BYTES).enter) for _ in self.ports]
        self.limited = self.launch.founders(self.kvorum, self.ports[0], [self.flags] * len(hosts), hosts)
        self.running = list(self.limited)
        wait_until_ready(self.running)
        self.add(self.launch.proxy(self.kvorum, self.proxy_port, self.limited))


class Refused(Exception):
    """The site has answered with an error."""


@dataclass
class Session:
    cookie: str = ""
    visits: int = 0


class Site:
    """Uses the site, and remembers everything that it has acknowledged."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.redis = redis.Redis.from_url(patient_url(0))
        self.sessions: list[Session] = []
        self.locks: list[Lock] = []
        self.tasks: list[str] = []
        self.page_sizes: list[int] = []
        self.numbers = itertools.count()

    @contextmanager
    def browser(self) -> Iterator[http.client.HTTPConnection]:
        with closing(http.client.HTTPConnection(LOOPBACK, self.port, PATIENCE)) as connection:
            yield connection

    def is_up(self) -> bool:
        try:
            with self.browser() as browser:
                return get(browser, "/visits") == b"0"
        except ConnectionError:
            return False

    def add_protected_keys(self, browser: http.client.HTTPConnection, queue: str) -> None:
        self.sessions.append(visit(browser, "/visit", Session()))
        self.tasks.append(get(browser, f"/order/{queue}").decode())
        lock = self.redis.lock(f"lock:{next(self.numbers)}", timeout=LOCK_SECONDS, thread_local=False)
        assert lock.acquire(blocking=False), "a new lock is taken"
        self.locks.append(lock)

    def browse_until(self, total_bytes: int) -> None:
        with self.browser() as browser:
            own = Session()
            while sum(self.page_sizes) < total_bytes:
                for _ in range(PAGES_PER_ROUND):
                    self.page_sizes.append(len(get(browser, f"/page/{next(self.numbers)}")))
                visit(browser, "/visit", own)
                self.add_protected_keys(browser, "celery")
            self.sessions.append(own)

    def page_key_count(self) -> int:
        return len(self.redis.keys(PAGE_KEYS))

    def check_sessions_and_locks(self) -> None:
        with self.browser() as browser:
            lost = [one for one in self.sessions if int(get(browser, "/visits", one)) != one.visits]
        assert not lost, f"VIOLATION: {len(lost)} of {len(self.sessions)} sessions are lost"
        names = [lock.name for lock in self.locks if not lock.owned()]
        assert not names, f"VIOLATION: these locks are lost: {names}"

    def wait_for_tasks(self, tasks: list[str]) -> None:
        def missing_count() -> int:
            return len(tasks) - self.redis.exists(*(f"celery-task-meta-{name}" for name in tasks))

        until(lambda: not missing_count(), "each task has a result; a lost one is a VIOLATION", missing_count)
        assert set(tasks) <= set(read("celery.runs").split()), "VIOLATION: a task has not run"


def get(browser: http.client.HTTPConnection, path: str, session: Session | None = None) -> bytes:
    browser.request("GET", path, headers={"Cookie": session.cookie} if session else {})
    response = browser.getresponse()
    body = response.read()
    if response.status != 200:
        raise Refused(f"{path}: {response.status} {body[:500].decode(errors='replace')}")
    if session and (cookie := response.getheader("Set-Cookie")):
        session.cookie = cookie.split(";")[0]
    return body


def visit(browser: http.client.HTTPConnection, path: str, session: Session) -> Session:
    count = int(get(browser, path, session))
    session.visits += 1
    assert count == session.visits, f"VIOLATION: visit {session.visits} of a session counts as {count}"
    return session


def metric(node: Node, name: str) -> float:
    values = re.findall(rf"(?m)^{name}(?:\{{.*\}})? (\S+)$", node.page("/metrics"))
    assert values, f"the node on port {node.port} has no metric {name}"
    return sum(map(float, values))


def check_calm(nodes: list[Node]) -> None:
    for node in nodes:
        with redis.Redis(LOOPBACK, node.port, socket_timeout=PATIENCE) as client:
            assert "errorstat_OOM" not in client.info("errorstats"), "VIOLATION: a write was refused"
        assert not metric(node, "kvorum_memory_full"), "VIOLATION: a full cache has raised the alert"


def celery_worker(queue: str) -> AbstractContextManager[subprocess.Popen[bytes]]:
    return running("celery", "celery", "--app", "whole_site_app", "worker", "--concurrency", "1", "--queues", queue)


def warning_libraries() -> set[str]:
    """Runs a job of each library in WARNINGS on the server at SERVER_PORT, and returns those that have warned."""
    command = ["node", str(HERE / "whole_site_bullmq.js")]
    bullmq = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert bullmq.returncode == 0, f"BullMQ has failed:\n{bullmq.stderr}"
    program, file = shutil.which("sidekiq"), str(HERE / "spread_sidekiq.rb")
    assert program, "Sidekiq is not installed"
    for stale in ("sidekiq.log", "sidekiq.runs"):
        Path(stale).unlink(missing_ok=True)
    with (
        running("sidekiq", program, "--require", file),
        subprocess.Popen(["ruby", file], stdin=subprocess.PIPE, text=True) as client,
    ):
        print(0, file=client.stdin, flush=True)
        until(lambda: read("sidekiq.runs"), "Sidekiq's job has run")
    assert client.returncode == 0, "Sidekiq's client has failed"
    outputs = {"BullMQ": bullmq.stdout + bullmq.stderr, "Sidekiq": read("sidekiq.log")}
    return {name for name, warning in WARNINGS.items() if warning in outputs[name]}


def flood(site: Site, nodes: LimitedNodes) -> None:
    with site.browser() as browser:
        for _ in range(IDLE_COUNT):
            site.add_protected_keys(browser, WAITING_QUEUE)
        first_page = get(browser, "/page/0")
        assert get(browser, "/page/0") == first_page, "the site caches its pages"
    flood_bytes = FLOOD_TIMES * int(max(metric(node, "kvorum_memory_capacity_bytes") for node in nodes.limited))
    with celery_worker("celery"), ThreadPoolExecutor(VISITOR_COUNT) as threads:
        visitors = [threads.submit(site.browse_until, flood_bytes) for _ in range(VISITOR_COUNT)]

        def wait_for_pages(total_bytes: int) -> None:
            def is_reached() -> bool:
                for visitor in visitors:
                    if visitor.done():
                        visitor.result()
                return sum(site.page_sizes) >= total_bytes

            until(is_reached, "the site serves pages", lambda: len(site.page_sizes))

        wait_for_pages(flood_bytes * 4 // 10)
        check_calm(nodes.limited)
        killed = nodes.kill(nodes.leader())
        wait_for_pages(flood_bytes * 6 // 10)
        killed.start()
        nodes.add(killed)
        wait_for_pages(flood_bytes)
        for visitor in visitors:
            visitor.result()
        site.wait_for_tasks(site.tasks[IDLE_COUNT:])
    site.check_sessions_and_locks()
    assert not (warned := warning_libraries()), f"{warned} has warned of the policy"
    check_calm(nodes.limited)
    assert site.page_key_count(), "the cache is empty"
    print(
        f"ok: {sum(site.page_sizes) // MB} MB of pages and a kill of the leader have cost none of {len(site.sessions)} "
        f"sessions, {len(site.locks)} locks and {len(site.tasks)} tasks, and no library has warned",
        flush=True,
    )


def fill_with_sessions(site: Site, nodes: LimitedNodes) -> None:
    large: list[Session] = []
    with site.browser() as browser:
        try:
            # The sessions would take more than twice a node's memory.
            for _ in range(2 * LIMIT_BYTES // site.page_sizes[0]):
                large.append(visit(browser, "/upload", Session()))
        except Refused as refusal:
            assert "OutOfMemoryError" in str(refusal), refusal
        else:
            raise AssertionError("VIOLATION: no write was refused")
        assert not (left := site.page_key_count()), f"VIOLATION: a session was refused beside {left} keys of pages"

        def alerts() -> bool:
            return any(metric(node, "kvorum_memory_full") for node in nodes.limited)

        until(alerts, "kvorum_memory_full is 1")
    site.sessions += large
    site.check_sessions_and_locks()
    print(f"ok: {len(large)} large sessions have displaced all pages, and then met OOM and the alert", flush=True)

    with site.browser() as browser:
        for session in large:
            get(browser, "/logout", session)
    until(lambda: not alerts(), "kvorum_memory_full is 0 again")
    with celery_worker(WAITING_QUEUE):
        site.wait_for_tasks(site.tasks)
    print(f"ok: after the logouts, the {IDLE_COUNT} tasks that had waited from the start have run", flush=True)


def check(options: argparse.Namespace) -> None:
    os.environ.update(SERVER_PORT=str(options.port), PYTHONPATH=str(HERE), DJANGO_SETTINGS_MODULE="whole_site_app")
    with Nodes(options, 1, ["--cluster-enabled", "no", "--maxmemory-policy", "allkeys-lru"]):
        assert warning_libraries() == set(WARNINGS), "the control: both libraries warn of a server that evicts any key"

    with LimitedNodes(options, flags=["--evict-only", EVICT_ONLY]) as nodes:
        os.environ["SERVER_PORT"] = str(nodes.proxy_port)
        site = Site(options.port + SITE_PORT_OFFSET)
        with running("django", "django-admin", "runserver", "--noreload", f"{LOOPBACK}:{site.port}"):
            until(site.is_up, "the site is up")
            flood(site, nodes)
            fill_with_sessions(site, nodes)
        for node in nodes.limited:
            assert not metric(node, "kvorum_memory_bounds_exceeded_total"), "VIOLATION: a memory bound was exceeded"
    assert f"`{EVICT_ONLY}`" in MANUAL.read_text(), f"{MANUAL} does not advise {EVICT_ONLY}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvorum", metavar="BINARY", type=os.path.abspath, required=True)
    options = parser.parse_args()
    options.port = choose_port()
    with tempfile.TemporaryDirectory(prefix="kvorum-site-") as options.directory, chdir(options.directory):
        try:
            check(options)
        except BaseException:
            print_logs()
            for log in sorted(Path().glob("*/*.log")):
                print(f"--- {log}\n{read(log)[-2500:]}", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
