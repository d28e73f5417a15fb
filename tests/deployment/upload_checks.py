"""Runs the backup commands of the systemd unit and the chart with rclone, against SeaweedFS's S3 server on loopback."""

import json
import os
import re
import subprocess
import time
from pathlib import Path
from string import Template

from checking import CONF, PASSWORD, ROOT, WAIT_SECONDS_MAX, client, get, ok, run, wait
from containers import Network
from helm_checks import MINIMAL, pod_templates, render

HOST = "127.0.0.1"
NODE = f"{HOST}:6379"
REMOTE = "store:bucket/production"
SECRET = "a-secret-key-for-tests"
MANUAL = (ROOT / "docs/operate/backup.md").read_text().split("### To object storage")[1].split("\n### ")[0]
OLD = [f"kvorum-2001010{day}T000000Z.rdb" for day in (1, 2)]
PARTIAL = "kvorum-20010103T000000Z.rdb.partial"
FOREIGN = {"dump.rdb", f"{OLD[0]}.kept", f"other/{OLD[0]}"}
Variables = dict[str, str]


def start_servers(directory: Path, variables: Variables) -> None:
    """The servers end with the run's namespaces."""
    identities = [
        {"name": name, "credentials": [{"accessKey": name, "secretKey": SECRET}], "actions": actions}
        for name, actions in {"writer": ["Admin"], "reader": ["Read", "List"]}.items()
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
    wait("the first upload", lambda: run("rclone", "copy", seed, REMOTE, env=variables) is not None)


def check_failures(backups: Path, variables: Variables) -> None:
    for fault, expected in (
        ({"RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY": f"{SECRET}-wrong"}, "rclone copyto failed"),
        ({"RCLONE_CONFIG_STORE_ACCESS_KEY_ID": "reader"}, "rclone copyto failed"),
        ({"RCLONE_DRY_RUN": "true"}, "was not uploaded"),
        ({"PATH": variables["PATH"].split(":")[0]}, "cannot run rclone"),
        ({"FLAGS": f"--upload store,secret_access_key={SECRET}:bucket"}, "--upload needs"),
    ):
        faulty = variables | fault | {"RCLONE_RETRIES": "1"}
        command = unit_command(backups, faulty)
        done = subprocess.run(command, env=faulty, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert done.returncode == 1 and expected in done.stderr and SECRET not in done.stdout + done.stderr, done
    assert set(os.listdir(backups)) == {*OLD, "kvorum-not-uploaded.rdb"}
    assert uploaded(variables) == {*OLD, PARTIAL, *FOREIGN} and recorded() == 0
    ok("upload: failures delete nothing, leave one local file, show no secret and are not recorded")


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
