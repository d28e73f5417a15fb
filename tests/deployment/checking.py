"""What all deployment checks do: run programs, wait for conditions and ask nodes."""

import json
import subprocess
import time
import urllib.request
from pathlib import Path

import redis

ROOT = Path(__file__).resolve().parents[2]
CONF = ROOT / "conf"
PASSWORD = "a-password-for-tests"
WAIT_SECONDS_MAX = 90


def ok(text):
    print(f"ok   {text}", flush=True)


def run(*words, **options):
    done = subprocess.run(words, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, **options)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def wait(what, condition, *arguments):
    """Returns the condition's first true result. An error counts as false until the time is up."""
    deadline, last = time.monotonic() + WAIT_SECONDS_MAX, None
    while time.monotonic() < deadline:
        try:
            if last := condition(*arguments):
                return last
        except (OSError, redis.RedisError, AssertionError) as error:
            last = error
        time.sleep(0.2)
    raise TimeoutError(f"waited in vain for {what}: {last}")


def get(url):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as response:
        return response.read().decode()


def client(host, port, password=PASSWORD):
    return redis.Redis(host, port, password=password, decode_responses=True, socket_timeout=15)


def status(node):
    return json.loads(node.execute_command("CLUSTER", "KVORUM", "STATUS"))


def members(node, count):
    """The members' ids by address, provided that there are `count` and all are up."""
    nodes = status(node)["nodes"]
    assert [member["state"] for member in nodes] == ["up"] * count, nodes
    return {member["address"]: member["id"] for member in nodes}
