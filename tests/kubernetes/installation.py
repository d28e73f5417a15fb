"""What the scenarios do with the Kubernetes: install Kvorum and an application, and look at the pods."""

import base64
import json
import re
import shutil
import ssl
import subprocess
from pathlib import Path
from typing import Any

import images
from connection import Connection
from control_plane import Network
from programs import ROOT, Json, run, wait

CHART = "conf/helm/kvorum"
PASSWORD = "a-password-for-tests"


class Cluster:
    """Kvorum in the namespace `default`, under the name `kvorum`."""

    def __init__(self, state: Path, network: Network) -> None:
        self.state, self.network = state, network
        self.tls: ssl.SSLContext | None = None
        # A copy, because users edit these files and write a password beside them.
        shutil.copytree(ROOT / "conf", state / "conf", ignore=shutil.ignore_patterns("password", ".env"))
        kustomization = state / "conf/kubernetes/kustomization.yaml"
        kustomization.write_text(kustomization.read_text().replace("newName: ", f"newName: {images.REGISTRY}/"))

    def install(self, values: Json) -> None:
        values = {"image": {"repository": f"{images.REGISTRY}/kvorum"}, "auth": {"password": PASSWORD}} | values
        run("helm", "install", "kvorum", CHART, "--values", "-", stdin=json.dumps(values))
        self.await_rollout()

    def upgrade(self, values: Json) -> None:
        run("helm", "upgrade", "kvorum", CHART, "--reuse-values", "--values", "-", stdin=json.dumps(values))
        self.await_rollout()

    def await_rollout(self) -> None:
        run("kubectl", "rollout", "status", "statefulset/kvorum")

    def start_application(self) -> list[str]:
        """Applies sidecar.yaml, and returns the names of its pods."""
        folder = self.state / "application"
        folder.mkdir()
        shutil.copy("conf/kubernetes/sidecar.yaml", folder)
        (release,) = re.findall(r"newTag: (.*)", Path("conf/kubernetes/kustomization.yaml").read_text())
        names = [
            {"name": "kvorum", "newName": f"{images.REGISTRY}/kvorum", "newTag": release},
            {"name": "application", "newName": images.APPLICATION},
        ]
        (folder / "kustomization.yaml").write_text(json.dumps({"resources": ["sidecar.yaml"], "images": names}))
        # A Deployment whose pods the security level will refuse gets only a warning.
        run("kubectl", "apply", "--warnings-as-errors", "-k", folder)
        run("kubectl", "rollout", "status", "deployment/application")
        return list(self.pods("app.kubernetes.io/name=application"))

    def get(self, *words: str) -> Any:
        return json.loads(run("kubectl", "get", "-o", "json", *words))

    def pods(self, selector: str = "statefulset.kubernetes.io/pod-name") -> dict[str, Json]:
        """By name. The default selects the nodes."""
        return {pod["metadata"]["name"]: pod for pod in self.get("pods", "-l", selector)["items"]}

    def connect(self, pod: str, port: int = 6379) -> Connection:
        password = base64.b64decode(self.get("secret/kvorum")["data"]["password"]).decode()
        return Connection(self.get(f"pod/{pod}")["status"]["podIP"], port, password, self.tls)

    def status(self, pod: str) -> Any:
        return json.loads(self.connect(pod).call("CLUSTER", "KVORUM", "STATUS"))

    def await_members(self, count: int) -> dict[str, str]:
        """Waits until the first `count` pods are the members and vote wherever they can. Returns the ids by pod."""
        expected = {f"kvorum-{ordinal}.kvorum-nodes.default.svc:6379": "up" for ordinal in range(count)}

        def members() -> dict[str, str] | None:
            status = self.status("kvorum-0")
            is_whole = all(len(voters(group)) >= min(count, 3) for group in status["groups"])
            if is_whole and {node["address"]: node["state"] for node in status["nodes"]} == expected:
                return {node["address"].split(".")[0]: node["id"] for node in status["nodes"]}
            return None

        return wait(f"{count} members", members)

    def execute(self, pod: str, *command: str) -> str:
        return run("kubectl", "exec", pod, "--", *command)

    def describe(self) -> None:
        """Prints what helps to understand a failure."""
        for command in (
            "get pods,pvc,jobs,services --all-namespaces -o wide",
            "events --all-namespaces --types Warning",
            "exec kvorum-0 -- kvorum cluster status",
            "logs -l app.kubernetes.io/name --all-containers --prefix --tail 12 --ignore-errors",
        ):
            subprocess.run(["timeout", "20", "kubectl", *command.split()], stdin=subprocess.DEVNULL)


def voters(group: Json) -> set[str]:
    """The nodes that vote in a group of CLUSTER KVORUM STATUS."""
    return {replica["node"] for replica in group["replicas"] if replica["voter"] and not replica["lost_entries"]}
