"""redis-cli and redis-py use three TLS nodes while every certificate and the authority are replaced.

Usage: PYTHON_WITH_REDIS_PY tests/clients/tls.py KVORUM [FIRST_PORT]
The certificates are made by the commands in docs/operate/tls.md, so this needs openssl.
"""
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis

GUIDE = Path(__file__).resolve().parents[2] / "docs" / "operate" / "tls.md"
KVORUM = os.path.abspath(sys.argv[1])
FIRST_PORT = int(sys.argv[2]) if len(sys.argv) > 2 else 7271
PORTS = range(FIRST_PORT, FIRST_PORT + 3)
WAIT_S = 60


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def until(what, condition):
    deadline = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)


def make_certificates(generation):
    os.mkdir(generation)
    commands = re.search(r"```sh\n(openssl .*?)```", GUIDE.read_text(), re.DOTALL)[1]
    run("sh", "-ec", commands.replace("Kvorum CA", f"Kvorum CA {generation}"), cwd=generation)


def install(name, *generations):
    Path("next").write_text("".join(Path(generation, name).read_text() for generation in generations))
    os.replace("next", name)


def flags(identity, authorities="both.crt"):
    return ["--tls", "--cacert", authorities, "--cert", f"{identity}/node.crt", "--key", f"{identity}/node.key"]


def healthy_count(*access):
    checks = ([KVORUM, "health", "--node", f"127.0.0.1:{port}", *flags(*access)] for port in PORTS)
    return sum(subprocess.run(check, capture_output=True).returncode == 0 for check in checks)


def connect(identity):
    return redis.RedisCluster(
        host="127.0.0.1", port=FIRST_PORT, ssl=True, ssl_ca_certs="both.crt",
        ssl_certfile=f"{identity}/node.crt", ssl_keyfile=f"{identity}/node.key",
        retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0),
    )


class Load:
    """Counts up through connections that stay open, and through new ones of both clients. Nothing is retried."""

    def __init__(self):
        self.identity, self.rounds, self.stop = "old", 0, threading.Event()

    def run(self):
        lasting = connect("old")
        lasting.ping(target_nodes=redis.RedisCluster.ALL_NODES)
        while not self.stop.wait(0.05):
            with connect(self.identity) as fresh:
                for port, key in zip(PORTS, "abc", strict=True):
                    counts = [lasting.incr(key), fresh.incr(key)]
                    counts.append(int(run("redis-cli", "-c", "-p", str(port), *flags(self.identity), "incr", key)))
                    assert counts == [3 * self.rounds + step for step in (1, 2, 3)], counts
                value = os.urandom(200_000)
                assert fresh.pipeline().set("large", value).get("large").execute() == [True, value]
            self.rounds += 1


def rotate(load, running):
    def passed(step):
        wanted = load.rounds + 2
        until("the clients make progress", lambda: running.done() or load.rounds >= wanted)
        if running.done():
            running.result()
        print(f"ok   TLS: {step}", flush=True)

    passed("redis-cli and redis-py use three nodes")
    install("ca.crt", "old", "new")
    until("the nodes trust the new authority", lambda: healthy_count("new") == 3)
    load.identity = "new"
    passed("the clients have new certificates")
    install("node.key", "new")
    install("node.crt", "new")
    until("the nodes present the new certificate", lambda: healthy_count("new", "new/ca.crt") == 3)
    passed("the nodes have new certificates")
    install("ca.crt", "new")
    until("the nodes refuse the old certificate", lambda: healthy_count("old") == 0)
    passed("the old authority is no longer trusted")


def main():
    for generation in ("old", "new"):
        make_certificates(generation)
    install("ca.crt", "old", "new")
    os.rename("ca.crt", "both.crt")
    for name in ("ca.crt", "node.crt", "node.key"):
        install(name, "old")
    # The long election timeout keeps a busy machine from causing errors that have nothing to do with TLS.
    settings = """--tls yes --tls-cert-file node.crt --tls-key-file node.key --tls-ca-cert-file ca.crt
                  --tls-auth-clients yes --election-timeout-max-ms 2000"""
    command = [KVORUM, "local", "--port", str(FIRST_PORT), "--", *settings.split()]
    load = Load()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as local:
        try:
            assert any(line.startswith("Ready") for line in local.stdout), "kvorum local did not become ready"
            with ThreadPoolExecutor() as pool:
                running = pool.submit(load.run)
                try:
                    rotate(load, running)
                finally:
                    load.stop.set()
                running.result()
        finally:
            local.terminate()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="kvorum-tls-") as directory:
        os.chdir(directory)
        main()
