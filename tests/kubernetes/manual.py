"""Runs the commands of docs/operate/deployment.md as a reader would paste them, with no wait of the test's own."""

import json
import re
import subprocess
from pathlib import Path

import images
from counters import connect_as_application
from installation import Cluster
from programs import ROOT, ok, run, wait

EXAMPLE_BACKUP = "kvorum-20260131T030000Z.rdb"


class Section:
    """The shell blocks under a second-level heading, or under one of its subheadings."""

    def __init__(self, heading: str, subheading: str = "") -> None:
        page = (ROOT / "docs/operate/deployment.md").read_text()
        text = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        if subheading:
            text = text.split(f"\n### {subheading}\n")[1].split("\n### ")[0]
        self.unused: list[str] = re.findall(r"^```sh\n(.*?)^```", text, re.MULTILINE | re.DOTALL)

    def paste(self, excerpt: str, placeholders: dict[str, str] | None = None) -> str:
        """Runs the one block that contains `excerpt`, and returns its output and its warnings."""
        (block,) = (block for block in self.unused if excerpt in block)
        self.unused.remove(block)
        for placeholder, value in (placeholders or {}).items():
            block = block.replace(placeholder, value)
        return run("bash", "-ec", f"exec 2>&1\n{block}")


def check_helm(cluster: Cluster) -> None:
    section = Section("Helm")
    status = section.paste("helm install", {"REGISTRY": images.REGISTRY})
    assert all(f"kvorum-{ordinal}.kvorum-nodes" in status for ordinal in range(3)), status
    assert cluster.connect("kvorum-1").call("SET", "saved", "1") == "OK"
    ok("the chart installs at the restricted level")
    section.paste("proxy.enabled")
    (proxy,) = cluster.pods("app.kubernetes.io/component=proxy")
    check_resizing(cluster, section, "size=4")
    assert cluster.connect(proxy).call("GET", "saved") == "1"
    ok("the machine's proxy outlives both changes of size")

    section.paste("first-backup")
    (backup,) = re.findall(r"kvorum-\w+\.rdb", section.paste("create job shell"))
    server = cluster.connect("kvorum-0")
    server.call("FLUSHALL")
    watch = ["kubectl", "get", "pods", "-l", "job-name=shell", "--watch", "-o", "jsonpath={.status.phase} "]
    with subprocess.Popen(watch, stdout=subprocess.PIPE, text=True) as phases:
        try:
            section.paste("kvorum import", {EXAMPLE_BACKUP: backup})
        finally:
            phases.terminate()
        # A shell that ignores SIGTERM is killed at the end of its grace period, and its pod has then failed.
        assert phases.communicate()[0].split()[-1] == "Succeeded"
    assert server.call("GET", "saved") == "1"
    assert Path("copy.rdb").read_bytes().startswith(b"REDIS")
    assert not cluster.pods("job-name=shell")
    ok("a backup is taken, copied out and restored, and the shell ends when it is told to")
    assert not section.unused, section.unused


def check_manifests(cluster: Cluster) -> None:
    section = Section("Kubernetes")
    status = section.paste("apply -k")
    assert all(f"kvorum-{ordinal}.kvorum-nodes" in status for ordinal in range(3)), status
    application = connect_as_application(cluster.start_application()[0])
    assert application.call("SET", "saved", "1") == "OK"
    ok("the manifests and sidecar.yaml run at the restricted level")
    check_resizing(cluster, section, "--replicas 4")

    section.paste("delete pvc/")
    members = cluster.await_members(3)
    ok("a pod is replaced together with its volume")
    assert not section.unused, section.unused

    run("kubectl", "delete", "pods", *members, "--grace-period=1")
    wait("new pods", lambda: len(cluster.pods()) == 3)
    run("kubectl", "wait", "--for=condition=Ready", "--timeout=200s", *(f"pod/{pod}" for pod in members))
    assert cluster.await_members(3) == members
    assert wait("a read through the sidecar", lambda: application.call("GET", "saved")) == "1"
    ok("all pods are killed at once, and come back as the same members with new addresses")


def check_resizing(cluster: Cluster, section: Section, growing: str) -> None:
    """`growing` is an excerpt of the block that adds a pod."""
    members = cluster.await_members(3)
    section.paste(growing)
    assert cluster.connect("kvorum-3").call("GET", "saved") == "1"
    section.paste("remove-node")
    assert cluster.await_members(3) == members
    assert cluster.pods().keys() == members.keys()
    assert "data-kvorum-3" not in json.dumps(cluster.get("pvc"))
    ok("a fourth pod joins, and leaves with its volume")
