"""Runs the pods of conf/kubernetes. The chart's pods go through the same steps."""

import shutil

from checking import CONF, PASSWORD, ok, run, status, wait
from containers import Network
from pods import NodePod, Objects, read_objects, settle


def check(network: Network) -> None:
    directory = shutil.copytree(CONF / "kubernetes", network.directory / "manifests")
    (directory / "password").write_text(PASSWORD)
    check_cluster(network, read_objects(run("kubectl", "kustomize", directory)), "kubernetes")


def check_cluster(network: Network, objects: Objects, subject: str) -> None:
    assert objects["StatefulSet", "kvorum"]["spec"]["replicas"] == 3
    pods = [NodePod(network, objects, 0)]
    wait("the first pod", pods[0].passes, "livenessProbe")
    assert not pods[0].passes("readinessProbe")
    ok(f"{subject}: a pod whose peers have no names yet is alive, and not ready")

    pods += [NodePod(network, objects, ordinal) for ordinal in (1, 2)]
    ids = settle(pods)
    wait("a write", pods[0].client.set, "before", "1")
    assert all(pod.host in pods[0].execute("kvorum", "cluster", "status") for pod in pods)
    ok(f"{subject}: three pods form a cluster, and operator commands in a pod find the Secret")

    leader = wait("a leader", lambda: status(pods[0].client)["groups"][1]["leader"])
    lost = [ids[f"{pod.host}:6379"] for pod in pods].index(leader)
    pods[lost].vanish()
    wait("a write without the leader", pods[lost - 1].client.set, "meanwhile", "2")
    pods[lost] = NodePod(network, objects, lost)
    assert settle(pods) == ids
    assert wait("a read", pods[lost].client.mget, "before", "meanwhile") == ["1", "2"]
    ok(f"{subject}: the leader's pod vanishes, and comes back as the same member with a new IP address")

    for pod in pods:
        pod.vanish()
    pods = [NodePod(network, objects, ordinal) for ordinal in range(3)]
    assert settle(pods) == ids
    assert wait("a read", pods[0].client.mget, "before", "meanwhile") == ["1", "2"]
    ok(f"{subject}: all pods come back with new IP addresses, and have their data")

    pods.append(NodePod(network, objects, 3))
    settle(pods)
    assert wait("a read", pods[3].client.get, "before") == "1"
    pods[0].execute("kvorum", "cluster", "remove-node", f"{pods[3].host}:6379")
    assert settle(pods[:3]) == ids
    ok(f"{subject}: a fourth pod joins, and can be removed")
