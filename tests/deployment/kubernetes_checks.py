"""Runs the pods of conf/kubernetes, doing by hand what the kubelet and the cluster's DNS would do."""

import base64
import re
import shutil

import yaml
from checking import CONF, PASSWORD, client, get, members, ok, run, status, wait
from containers import Container, Image

NAMESPACE = "shop"


class Pod(Container):
    def __init__(self, network, objects, ordinal):
        stateful_set, image = objects["StatefulSet", "kvorum"]["spec"], Image()
        pod, name = stateful_set["template"]["spec"], f"kvorum-{ordinal}"
        (self.spec,) = pod["containers"]
        self.host = f"{name}.{stateful_set['serviceName']}.{NAMESPACE}.svc"
        self.ports = {port["name"]: port["containerPort"] for port in self.spec["ports"]}

        fields, variables = {"metadata.name": name, "metadata.namespace": NAMESPACE}, {}
        for entry in self.spec["env"]:
            value = entry.get("value") or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            variables[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)

        security, volumes = pod["securityContext"], {}
        for claim in stateful_set["volumeClaimTemplates"]:
            claimed = claim["metadata"]["name"]
            volumes[claimed] = network.volume(f"{claimed}-{name}", f"0:{security['fsGroup']}", 0o2775)
        for volume in pod["volumes"]:
            directory = volumes[volume["name"]] = network.volume(f"{volume['name']}-{name}", "0:0")
            for key, value in objects["Secret", volume["secret"]["secretName"]]["data"].items():
                (directory / key).write_bytes(base64.b64decode(value))
        mounts = image.files | {mount["mountPath"]: volumes[mount["name"]] for mount in self.spec["volumeMounts"]}

        command, user = image.entrypoint + self.spec["args"], f"{security['runAsUser']}:{security['runAsGroup']}"
        super().__init__(network, self.host, command, image.environment | variables, user, mounts)
        (port,) = objects["Service", "kvorum"]["spec"]["ports"]
        self.client = client(self.address, self.ports[port["targetPort"]])

    def passes(self, probe):
        request = self.spec[probe]["httpGet"]
        try:
            return bool(get(f"http://{self.address}:{self.ports[request['port']]}{request['path']}"))
        except OSError:
            return False


def render(directory):
    shutil.copytree(CONF / "kubernetes", directory)
    (directory / "password").write_text(PASSWORD)
    documents = yaml.safe_load_all(run("kubectl", "kustomize", directory))
    objects = {(document["kind"], document["metadata"]["name"]): document for document in documents}
    stateful_set = objects["StatefulSet", "kvorum"]["spec"]
    headless = objects["Service", stateful_set["serviceName"]]["spec"]
    # `Pod` relies on these: it starts without waiting for others, and has its name before it is ready.
    assert stateful_set["podManagementPolicy"] == "Parallel" and stateful_set["replicas"] == 3
    assert headless["clusterIP"] == "None" and headless["publishNotReadyAddresses"]
    labels = stateful_set["template"]["metadata"]["labels"]
    assert headless["selector"] == objects["Service", "kvorum"]["spec"]["selector"] == labels
    assert objects["PodDisruptionBudget", "kvorum"]["spec"]["selector"]["matchLabels"] == labels
    return objects


def settle(pods):
    """Waits until all pods are ready and connected, and returns their ids."""
    for pod in pods:
        wait(f"{pod.host} to be ready", pod.passes, "readinessProbe")
        ids = wait(f"{pod.host} to see all members", members, pod.client, len(pods))
        assert sorted(ids) == [f"{member.host}:6379" for member in pods]
    return ids


def check(network):
    objects = render(network.directory / "manifests")
    pods = [Pod(network, objects, 0)]
    wait("the first pod", pods[0].passes, "livenessProbe")
    assert not pods[0].passes("readinessProbe")
    ok("kubernetes: a pod whose peers have no names yet is alive, and not ready")

    pods += [Pod(network, objects, ordinal) for ordinal in (1, 2)]
    ids = settle(pods)
    wait("a write", pods[0].client.set, "before", "1")
    assert all(pod.host in pods[0].execute("kvorum", "cluster", "status") for pod in pods)
    ok("kubernetes: three pods form a cluster, and operator commands in a pod find the Secret")

    leader = wait("a leader", lambda: status(pods[0].client)["groups"][1]["leader"])
    lost = [ids[f"{pod.host}:6379"] for pod in pods].index(leader)
    pods[lost].vanish()
    wait("a write without the leader", pods[lost - 1].client.set, "meanwhile", "2")
    pods[lost] = Pod(network, objects, lost)
    assert settle(pods) == ids
    assert wait("a read", pods[lost].client.mget, "before", "meanwhile") == ["1", "2"]
    ok("kubernetes: the leader's pod vanishes, and comes back as the same member with a new IP address")

    for pod in pods:
        pod.vanish()
    pods = [Pod(network, objects, ordinal) for ordinal in range(3)]
    assert settle(pods) == ids
    assert wait("a read", pods[0].client.mget, "before", "meanwhile") == ["1", "2"]
    ok("kubernetes: all pods come back with new IP addresses, and have their data")

    pods.append(Pod(network, objects, 3))
    settle(pods)
    assert wait("a read", pods[3].client.get, "before") == "1"
    pods[0].execute("kvorum", "cluster", "remove-node", f"{pods[3].host}:6379")
    assert settle(pods[:3]) == ids
    ok("kubernetes: a fourth pod joins, and can be removed")
