"""Runs the image that tests/image/run has built with Podman, and checks what its users see.

Podman is confined as the Kubernetes of tests/kubernetes is: it has its own namespaces and cgroups, and no route out.
"""

import argparse
import json
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import isolation
from connection import Connection, ReplyError
from programs import ROOT, Json, failure_of, ok, run, wait

IMAGE = "localhost/kvorum"
PASSWORD = "a-password-for-tests"
PROGRAMS = "buildah podman runc mmdebstrap ip cargo".split()
MEMORY_LIMIT_BYTES = 256 << 20
VALUE_BYTES = 100_000
RUN_SECONDS_MAX = 900
# Podman's defaults need systemd, and the right to raise resource limits.
ENGINE_SETTINGS = """
[containers]
log_driver = "k8s-file"
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
lock_type = "file"
pull_policy = "never"
runtime = "runc"
"""
STORAGE_SETTINGS = """
[storage]
driver = "overlay"
graphroot = "/var/lib/containers"
runroot = "/run/containers"
options.additionalimagestores = [{store}]
"""


def inspect(name: str) -> Json:
    container: Json = json.loads(run("podman", "container", "inspect", name))[0]
    return container


def start(name: str, *flags: str, port: int = 6379) -> Connection:
    """Returns once the image's health check has passed."""
    common = [f"--name={name}", f"--memory={MEMORY_LIMIT_BYTES}", f"--env=KVORUM_REQUIREPASS={PASSWORD}"]
    run("podman", "run", "--detach", "--pull=never", *common, *flags, IMAGE)
    wait_healthy(name)
    return Connection(inspect(name)["NetworkSettings"]["IPAddress"], port, PASSWORD)


def wait_healthy(name: str) -> None:
    wait("health", lambda: run("podman", "healthcheck", "run", name) == "")
    assert inspect(name)["State"]["Health"]["Status"] == "healthy"


def stop(name: str) -> None:
    """A node that ignores the stop signal is killed, and so has another exit status."""
    run("podman", "stop", name)
    state = inspect(name)["State"]
    assert state["ExitCode"] == 0 and not state["OOMKilled"], state
    run("podman", "rm", name)


def shell(name: str, script: str) -> str:
    return run("podman", "exec", name, "sh", "-ec", script)


def check_files(name: str, licences: Path) -> None:
    assert shell(name, "cat /usr/share/doc/kvorum/copyright") == (ROOT / "LICENSE").read_text()
    assert shell(name, "cat /usr/share/doc/kvorum/third-party-licences") == licences.read_text()
    shell(name, "rclone version; test -s /etc/ssl/certs/ca-certificates.crt")
    ok("the image has the packages' licence texts, rclone and the certificate authorities")


def check_health(name: str) -> None:
    run("podman", "kill", "--signal=STOP", name)
    assert "unhealthy" in failure_of(lambda: run("podman", "healthcheck", "run", name))
    run("podman", "kill", "--signal=CONT", name)
    wait_healthy(name)
    ok("the health check passes with a password, and fails while the node hangs")


def fill(node: Connection) -> int:
    """Returns the number of keys that the node acknowledged before it was full."""
    for count in range(MEMORY_LIMIT_BYTES // VALUE_BYTES):
        try:
            node.call("SET", f"key:{count}", "v" * VALUE_BYTES)
        except ReplyError as error:
            assert str(error).startswith("OOM") and count > 0, error
            return count
    raise AssertionError("the node took more data than its container has memory")


def check(licences: Path) -> None:
    node = start("first")
    assert shell("first", "id -un; cat /proc/1/comm").split() == ["kvorum", "kvorum"]
    assert shell("first", "stat -c %u:%g /proc/1 /data/log").split() == ["10001:10001"] * 2
    assert node.call("CONFIG", "REWRITE") == "OK"
    ok("the node is process 1, runs as user 10001, serves clients outside its container and can save its settings")
    check_files("first", licences)
    check_health("first")

    assert f"memory_limit:{MEMORY_LIMIT_BYTES}" in node.call("INFO", "memory").split()
    key_count = fill(node)
    wait_healthy("first")
    ok(f"the node finds its container's memory limit, and refuses writes after {key_count} keys")

    (volume,) = inspect("first")["Mounts"]
    assert volume["Destination"] == "/data", volume
    stop("first")
    ok("the stop signal ends the node with status 0")

    node = start("second", f"--volume={volume['Name']}:/data")
    assert node.call("DBSIZE") == key_count and node.call("GET", f"key:{key_count - 1}") == "v" * VALUE_BYTES
    stop("second")
    ok("a new container finds all data in the image's volume")

    node = start("assigned", "--user=12345:0", "--read-only", "--cap-drop=all", "--env=KVORUM_PORT=7001", port=7001)
    assert node.call("SET", "key", "value") == "OK"
    stop("assigned")
    ok("the node is healthy as another user in group 0, on another port and with a read-only root")

    script = (ROOT / "tests/deployment/first-write").read_text()
    run("podman", "run", "--rm", "--pull=never", "--entrypoint=bash", IMAGE, "-c", script)
    ok("the image runs `kvorum local --plain`, and takes a write")


def run_inside(state: Path) -> int:
    isolation.enter(state)
    run("ip", "link", "set", "lo", "up")
    try:
        check(state / "licences")
    except Exception:
        for name in run("podman", "ps", "--all", "--format={{.Names}}").split():
            print(f"--- {name}\n" + run("sh", "-c", f"podman logs --tail 30 {name} 2>&1"))
        raise
    return 0


def passes(store: Path, state: Path) -> bool:
    (state / "licences").write_text(run(sys.executable, ROOT / "conf/package/licences.py"))
    (state / "containers.conf").write_text(ENGINE_SETTINGS)
    (state / "storage.conf").write_text(STORAGE_SETTINGS.format(store=json.dumps(str(store))))
    environment = {
        "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": str(state),
        "PYTHONPATH": str(ROOT / "tests/kubernetes"),
        "CONTAINERS_CONF": str(state / "containers.conf"),
        "CONTAINERS_STORAGE_CONF": str(state / "storage.conf"),
    }
    command = [sys.executable, "-u", "-B", str(Path(__file__).resolve()), str(store), "--inside", str(state)]
    return isolation.run_isolated(command, environment, state, RUN_SECONDS_MAX)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("store", type=Path, help="the absolute path of Buildah's storage")
    parser.add_argument("--check-only", action="store_true", help="only say what this machine lacks")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.inside:
        return run_inside(options.inside)
    lacks = isolation.unmet_requirements([ROOT, Path(tempfile.gettempdir()), Path(sys.prefix), options.store])
    lacks += [program for program in PROGRAMS if not shutil.which(program)]
    if lacks:
        print(f"nothing was checked; the image's test needs {'; '.join(lacks)}", file=sys.stderr)
        return 2
    if options.check_only:
        return 0
    # As exceptions, so that the cleanup runs.
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="kvorum-image-") as state:
        return 0 if passes(options.store, Path(state)) else 1


if __name__ == "__main__":
    sys.exit(main())
