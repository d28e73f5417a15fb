"""Runs the backup commands of the systemd unit and the chart with rclone, against SeaweedFS's S3 server on loopback."""

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from string import Template

from checking import CONF, PASSWORD, ROOT, WAIT_SECONDS_MAX, client, get, ok, run, wait
from containers import Network, relay
from helm_checks import MINIMAL, pod_templates, render

HOST = "127.0.0.1"
NODE = f"{HOST}:6379"
REMOTE = "store:bucket/production"
SECRET = "a-secret-key-for-tests"
MANUAL = (ROOT / "docs/operate/backup.md").read_text().split("### To object storage")[1].split("\n### ")[0]
OLD = [f"kvorum-2001010{day}T000000Z.rdb" for day in (1, 2)]
PARTIAL = "kvorum-20010103T000000Z.rdb.partial"
FOREIGN = {"dump.rdb", f"{OLD[0]}.kept", f"other/{OLD[0]}"}
# Enough for an upload in two parts, since rclone's parts have 5 MiB.
LARGE_MIB = 8
Variables = dict[str, str]
# The writer has exactly the rights that the manual lists, and only in its buckets. SeaweedFS's Write includes deleting.
RIGHTS = {
    "writer": [f"{right}:{bucket}" for bucket in ("bucket", "versioned") for right in ("List", "Read", "Write")],
    "reader": ["Read", "List"],
    "administrator": ["Admin"],
}
AS_ADMINISTRATOR = {"RCLONE_CONFIG_STORE_ACCESS_KEY_ID": "administrator"}


def start_servers(directory: Path, variables: Variables) -> None:
    """The servers end with the run's namespaces."""
    identities = [
        {"name": name, "credentials": [{"accessKey": name, "secretKey": SECRET}], "actions": actions}
        for name, actions in RIGHTS.items()
    ]
    (directory / "s3.json").write_text(json.dumps({"identities": identities}))
    # SeaweedFS has sockets with fixed names in /tmp, so it gets its own /tmp. That mount may hide the program's path.
    weed = (
        'exec 3<"$(command -v weed)"; mount --bind . /tmp; cd /tmp; exec /proc/self/fd/3 -logtostderr server -dir=.'
        f" -ip={HOST} -ip.bind={HOST} -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=16"
        " -volume.max=32 -volume.minFreeSpace=1MiB -s3 -s3.config=s3.json -s3.port.iceberg=0"
    )
    for name, command in (
        ("weed", ["unshare", "--mount", "sh", "-ec", weed]),
        ("node", ["kvorum", "server", "--bind", HOST, "--port", "6379", "--data-dir", "node"]),
    ):
        with open(directory / f"{name}.log", "w") as log:
            subprocess.Popen(command, cwd=directory, env=variables, stdout=log, stderr=log)
    wait("the node", client(HOST, 6379).set, "key", "value")
    wait("the S3 server", lambda: get(f"http://{HOST}:8333/status") is not None)


def unit_command(backups: Path, variables: Variables) -> list[str]:
    (line,) = re.findall("ExecStart=(.*)", (CONF / "systemd/kvorum-backup.service").read_text())
    line = Template(line).substitute(variables, NODE=NODE, KEEP=2)
    return str(line).replace("/var/lib/kvorum-backups", str(backups)).split()


def chart_command(backups: Path) -> list[str]:
    values = {"enabled": True, "keep": 1, "upload": {"remote": REMOTE, "existingSecret": "store"}}
    _, job, shell = (pod["spec"]["containers"][0] for pod in pod_templates(render(MINIMAL | {"backup": values})))
    assert job["envFrom"] == shell["envFrom"] == [{"secretRef": {"name": "store"}}]
    here = {"/backups": str(backups), "--node=kvorum:6379": f"--node={NODE}"}
    assert here.keys() <= set(job["args"])
    return ["kvorum", *(here.get(word, word) for word in job["args"])]


def uploaded(variables: Variables) -> set[str]:
    return set(run("rclone", "lsf", "--recursive", "--files-only", REMOTE, env=variables).split())


def recorded() -> float:
    metrics = get(f"http://{HOST}:7379/metrics")
    return float(re.findall(r"^kvorum_last_backup_timestamp_seconds (\S+)", metrics, re.MULTILINE)[0])


def store_old_files(backups: Path, variables: Variables) -> None:
    for name in OLD:
        # A backup to standard output is not recorded.
        run("sh", "-c", f"kvorum backup - --node {NODE} > {name}", env=variables, cwd=backups)
    seed = backups.with_name("seed")
    (seed / "other").mkdir(parents=True)
    for name in *OLD, PARTIAL, *FOREIGN:
        (seed / name).write_text("old")
    wait("the first upload", lambda: run("rclone", "copy", seed, REMOTE, env=variables | AS_ADMINISTRATOR) is not None)


def assert_fails(backups: Path, variables: Variables, expected: str) -> None:
    command = unit_command(backups, variables)
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 1 and expected in done.stderr and SECRET not in done.stdout + done.stderr, done


def check_failures(backups: Path, variables: Variables) -> None:
    for fault, expected in (
        ({"RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY": f"{SECRET}-wrong"}, "rclone copyto failed"),
        ({"RCLONE_CONFIG_STORE_ACCESS_KEY_ID": "reader"}, "rclone copyto failed"),
        ({"RCLONE_DRY_RUN": "true"}, "was not uploaded"),
        ({"PATH": variables["PATH"].split(":")[0]}, "cannot run rclone"),
        ({"FLAGS": f"--upload store,secret_access_key={SECRET}:bucket"}, "--upload needs"),
    ):
        assert_fails(backups, variables | fault | {"RCLONE_RETRIES": "1"}, expected)
    assert set(os.listdir(backups)) == {*OLD, "kvorum-not-uploaded.rdb"}
    assert uploaded(variables) == {*OLD, PARTIAL, *FOREIGN} and recorded() == 0
    ok("upload: failures delete nothing, leave one local file, show no secret and are not recorded")


@contextlib.contextmanager
def breaking_link(bytes_max: int) -> Iterator[str]:
    """Yields an endpoint that leads to the S3 server, until it has carried `bytes_max` to it."""
    carried = 0

    def send(near: socket.socket, far: socket.socket) -> None:
        nonlocal carried
        with near, far, contextlib.suppress(OSError):
            while (received := near.recv(65536)) and (carried := carried + len(received)) < bytes_max:
                far.sendall(received)
            for end in near, far:
                end.shutdown(socket.SHUT_RDWR)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                near, far = listener.accept()[0], socket.create_connection((HOST, 8333))
                threading.Thread(target=send, args=(near, far), daemon=True).start()
                threading.Thread(target=relay, args=(far, near), daemon=True).start()

    with socket.create_server((HOST, 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield f"http://{HOST}:{listener.getsockname()[1]}"
    assert carried >= bytes_max, "the upload did not get as far as the break"


def check_broken_link(backups: Path, variables: Variables) -> None:
    before = uploaded(variables), recorded()
    for single_part_max in "1G", "0":
        with breaking_link((LARGE_MIB - 1) << 20) as endpoint:
            faulty = variables | {
                "RCLONE_CONFIG_STORE_ENDPOINT": endpoint,
                "RCLONE_CONFIG_STORE_UPLOAD_CUTOFF": single_part_max,
                "RCLONE_CONFIG_STORE_UPLOAD_CONCURRENCY": "1",
                "RCLONE_RETRIES": "1",
                "RCLONE_LOW_LEVEL_RETRIES": "1",
            }
            assert_fails(backups, faulty, "rclone copyto failed")
        assert (uploaded(variables), recorded()) == before
    ok("upload: a link that breaks midway leaves no object and deletes none, with one part and with several")


def check_versioned_bucket(backups: Path, variables: Variables) -> None:
    run("rclone", "mkdir", "store:versioned", env=variables | AS_ADMINISTRATOR)
    run("rclone", "backend", "versioning", "store:versioned", "Enabled", env=variables | AS_ADMINISTRATOR)
    run(*unit_command(backups, variables | {"FLAGS": "--upload store:versioned"}), env=variables)
    versions = run("rclone", "lsf", "--s3-versions", "store:versioned", env=variables).split()
    assert versions == [max(os.listdir(backups))], versions
    ok("upload: a versioned bucket stores a backup once")


def check_missing_bucket(backups: Path, variables: Variables) -> None:
    variables = variables | {"FLAGS": "--upload store:missing", "RCLONE_RETRIES": "1"}
    assert_fails(backups, variables, "rclone copyto failed")
    run(*unit_command(backups, variables), env=variables | AS_ADMINISTRATOR)
    assert run("rclone", "lsf", "store:missing", env=variables | AS_ADMINISTRATOR).split() == [max(os.listdir(backups))]
    ok("upload: a missing bucket is created, but only by a key that may create buckets")


def check_file_system(backups: Path, variables: Variables) -> None:
    """A file system shows a file while it is written."""
    folder = backups.with_name("file-system")
    folder.mkdir()
    for name in OLD:
        (folder / name).write_text("old")
    variables = variables | {"RCLONE_CONFIG_DISK_TYPE": "local", "FLAGS": f"--upload disk:{folder}"}
    with subprocess.Popen(unit_command(backups, variables), env=variables | {"RCLONE_BWLIMIT": "1k"}) as backup:
        (partial,) = wait("a part of the upload", lambda: set(os.listdir(folder)) - set(OLD))
        os.kill(int(Path(f"/proc/{backup.pid}/task/{backup.pid}/children").read_text()), signal.SIGKILL)
    assert backup.returncode == 1 and partial.endswith(".partial") and set(os.listdir(folder)) == {*OLD, partial}
    failed_at = time.time()
    wait("a new name", lambda: time.time() > failed_at + 1)
    run(*unit_command(backups, variables), env=variables)
    new = max(os.listdir(backups))
    assert set(os.listdir(folder)) == {OLD[1], new} and (folder / new).read_bytes() == (backups / new).read_bytes()
    ok("upload: on a file system, a killed upload has no backup's name, and the next upload deletes it")


def check(network: Network) -> None:
    programs, backups = network.volume("programs", "0"), network.volume("backups", "0")
    (programs / "kvorum").symlink_to(network.kvorum)
    variables = dict(re.findall(r"^([A-Z_]+)=(.*)", MANUAL, re.MULTILINE)) | {
        "PATH": f"{programs}:{os.environ['PATH']}",
        "HOME": str(network.directory),
        "KVORUM_REQUIREPASS": PASSWORD,
        "RCLONE_CONFIG_STORE_ENDPOINT": f"http://{HOST}:8333",
        "RCLONE_CONFIG_STORE_ACCESS_KEY_ID": "writer",
        "RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY": SECRET,
    }
    start_servers(network.directory, variables)
    store_old_files(backups, variables)
    check_failures(backups, variables)

    run(*unit_command(backups, variables), env=variables)
    old, first = sorted(os.listdir(backups))
    assert old == OLD[1] and uploaded(variables) == {old, first, *FOREIGN}
    first_time = wait("the metric", recorded)
    ok("upload: the unit stores and records a backup, and deletes only the oldest and a partial upload")

    node = client(HOST, 6379)
    node.set("key", "later")
    wait("a new name", lambda: time.time() > first_time + 1)
    run(*chart_command(backups), env=variables)
    (second,) = os.listdir(backups)
    assert second != first and uploaded(variables) == {second, *FOREIGN}
    node.delete("key")
    (restore,) = re.findall("```sh\n(rclone .*?)```", MANUAL, re.DOTALL)
    restore = re.sub(r"--node \S+", f"--node {NODE}", re.sub(r"kvorum-\w+\.rdb", second, restore))
    run("sh", "-ec", restore, env=variables, cwd=network.directory)
    assert node.get("key") == "later"
    ok("upload: the chart's job stores a backup, and the manual's commands restore it")

    node.set("large", os.urandom(LARGE_MIB << 20))
    check_broken_link(backups, variables)
    check_file_system(backups, variables)
    check_versioned_bucket(backups, variables)
    check_missing_bucket(backups, variables)
