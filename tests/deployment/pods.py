"""Runs the pods of rendered Kubernetes objects, doing by hand what the kubelet and the cluster's DNS would do."""

import base64
import re
from pathlib import Path
from typing import Any

import yaml
from checking import client, get, members, wait
from containers import Container, Image, Network

NAMESPACE = "shop"
Spec = dict[str, Any]
# By kind and name.
Objects = dict[tuple[str, str], Spec]


class Pod(Container):
    def __init__(self, network: Network, objects: Objects, pod: Spec, host: str, zone: str = "") -> None:
        (self.spec,) = pod["containers"]
        self.host, image, security = host, Image(), pod["securityContext"]
        fields = {
            "metadata.name": host.split(".")[0],
            "metadata.namespace": NAMESPACE,
            "metadata.labels['topology.kubernetes.io/zone']": zone,
        }
        variables: dict[str, str] = {}

        def expand(text: str) -> str:
            return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables[found[1]] if found[1] else "$", text)

        def provide(volume: Spec) -> Path:
            if claim := volume.get("persistentVolumeClaim"):
                return network.volume(claim["claimName"], f"0:{security['fsGroup']}", 0o2775)
            directory, secret = network.volume(f"{volume['name']}-{host}", "0:0"), volume["secret"]
            values = objects["Secret", secret["secretName"]]["data"]
            for item in secret.get("items") or [{"key": key, "path": key} for key in values]:
                (directory / item["path"]).write_bytes(base64.b64decode(values[item["key"]]))
            return directory

        for entry in self.spec["env"]:
            variables[entry["name"]] = expand(entry.get("value") or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]])
        volumes = {volume["name"]: provide(volume) for volume in pod["volumes"]}
        mounts = image.files | {mount["mountPath"]: volumes[mount["name"]] for mount in self.spec["volumeMounts"]}
        mounts["/usr/local/bin/kvorum"] = network.kvorum
        command = [expand(word) for word in self.spec.get("command", image.entrypoint) + self.spec.get("args", [])]
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        super().__init__(network, host, command, image.environment | variables, user, mounts)


class NodePod(Pod):
    """A pod of the StatefulSet. The pods take turns among three zones."""

    def __init__(self, network: Network, objects: Objects, ordinal: int) -> None:
        name = set_name(objects)
        stateful_set = objects["StatefulSet", name]["spec"]
        pod = dict(stateful_set["template"]["spec"])
        for claim in (template["metadata"]["name"] for template in stateful_set["volumeClaimTemplates"]):
            volume = {"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}-{ordinal}"}}
            pod["volumes"] = [*pod["volumes"], volume]
        host = f"{name}-{ordinal}.{stateful_set['serviceName']}.{NAMESPACE}.svc"
        super().__init__(network, objects, pod, host, f"zone-{ordinal % 3}")
        self.ports = {port["name"]: port["containerPort"] for port in self.spec["ports"]}
        tls = {"ssl": True, "ssl_cert_reqs": "none"} if "KVORUM_TLS" in self.environment else {}
        # By the Service's port.
        self.clients = {
            port["port"]: client(self.address, self.ports[port["targetPort"]], **tls)
            for port in objects["Service", name]["spec"]["ports"]
        }
        self.client = self.clients[6379]

    def passes(self, probe: str) -> bool:
        request = self.spec[probe]["httpGet"]
        scheme = request.get("scheme", "HTTP").lower()
        try:
            return bool(get(f"{scheme}://{self.address}:{self.ports[request['port']]}{request['path']}"))
        except OSError:
            return False


def set_name(objects: Objects) -> str:
    (name,) = (name for kind, name in objects if kind == "StatefulSet")
    return name


def read_objects(text: str) -> Objects:
    objects = {(found["kind"], found["metadata"]["name"]): found for found in yaml.safe_load_all(text) if found}
    name = set_name(objects)
    stateful_set = objects["StatefulSet", name]["spec"]
    headless = objects["Service", stateful_set["serviceName"]]["spec"]
    # `NodePod` relies on these: it starts without waiting for others, and has its name before it is ready.
    assert stateful_set["podManagementPolicy"] == "Parallel"
    assert headless["clusterIP"] == "None" and headless["publishNotReadyAddresses"]
    labels = stateful_set["template"]["metadata"]["labels"]
    assert headless["selector"] == objects["Service", name]["spec"]["selector"] == labels
    assert objects["PodDisruptionBudget", name]["spec"]["selector"]["matchLabels"] == labels
    return objects


def settle(pods: list[NodePod]) -> dict[str, str]:
    """Waits until all pods are ready and connected, and returns their ids."""
    for pod in pods:
        wait(f"{pod.host} to be ready", pod.passes, "readinessProbe")
        ids = wait(f"{pod.host} to see all members", members, pod.client, len(pods))
        assert sorted(ids) == [f"{member.host}:6379" for member in pods]
    return ids
