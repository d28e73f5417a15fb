"""Runs the chart's proxy on each machine, with a client pod that uses it through the Service."""

import json
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import images
from counters import INTERVAL_SECONDS, Counters, connect_as_application, process_of
from installation import PASSWORD, Cluster
from manual import Section
from programs import create, ok, resource, run, wait
from restarts import assert_no_crashes

CLIENT = "client"
PROXIES = "app.kubernetes.io/component=proxy"
# A Service that chose between two endpoints would pass once in a million runs.
CONNECTION_COUNT = 20


def check_daemon_set(cluster: Cluster) -> None:
    cluster.install({})
    cluster.await_members(3)
    revision = cluster.get("statefulset/kvorum")["status"]["updateRevision"]
    Section("Helm", "A proxy on each machine").paste("proxy.enabled")
    assert cluster.get("statefulset/kvorum")["status"]["updateRevision"] == revision
    add_endpoint_of_another_machine(cluster)
    start_client(cluster)
    assert wait("the Service", lambda: connect_as_application(CLIENT)).call("SET", "saved", "1") == "OK"
    ok("the proxies are turned on without a restart of the nodes, and a pod writes through their Service")

    check_update(cluster)
    assert_no_crashes(cluster)
    check_locality()
    check_leader_kill(cluster)
    check_proxy_kill(cluster)


def add_endpoint_of_another_machine(cluster: Cluster) -> None:
    """This Kubernetes has one machine, so a node's pod stands for the proxy of a second machine."""
    endpoint = {"addresses": [cluster.pods()["kvorum-0"]["status"]["podIP"]], "nodeName": "another-machine"}
    ports = [{"name": "client", "port": 6379}]
    endpoints = resource("discovery.k8s.io/v1", "EndpointSlice", "remote", addressType="IPv4")
    endpoints["metadata"]["labels"] = {"kubernetes.io/service-name": "kvorum-proxy"}
    create(endpoints | {"endpoints": [endpoint], "ports": ports})


def start_client(cluster: Cluster) -> None:
    # An IP address, because the test connects from the pod's network but without the pod's resolver.
    url = f"redis://:{PASSWORD}@{cluster.get('service/kvorum-proxy')['spec']['clusterIP']}:6379"
    container = {
        "name": CLIENT,
        "image": images.APPLICATION,
        "env": [{"name": "REDIS_URL", "value": url}],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    security = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    create(resource("v1", "Pod", CLIENT, spec={"containers": [container], "securityContext": security}))
    run("kubectl", "wait", f"pod/{CLIENT}", "--for=condition=Ready", "--timeout=200s")


def check_update(cluster: Cluster) -> None:
    (old,) = cluster.pods(PROXIES)

    def update() -> None:
        cluster.upgrade({"proxy": {"settings": {"maxclients": 5000}}})
        run("kubectl", "rollout", "status", "daemonset/kvorum-proxy")
        wait("the old proxy's end", lambda: old not in cluster.pods(PROXIES))

    count = 0
    with ThreadPoolExecutor(1) as thread:
        updating = thread.submit(update)
        while not updating.done():
            count += 1
            assert connect_as_application(CLIENT).call("INCR", "connections") == count
            time.sleep(INTERVAL_SECONDS)
        updating.result()
    assert connect_as_application(CLIENT).call("CONFIG", "GET", "maxclients") == ["maxclients", "5000"]
    ok(f"an update replaces the proxy, and all {count} connections that are opened meanwhile are served")


def check_locality() -> None:
    for _ in range(CONNECTION_COUNT):
        status = json.loads(connect_as_application(CLIENT).call("CLUSTER", "KVORUM", "STATUS"))
        assert status["asked"] in {proxy["id"] for proxy in status["proxies"]}, "another machine has answered"
    run("kubectl", "delete", "endpointslice/remote")
    ok("the Service leads only to the proxy of the client's machine")


def check_leader_kill(cluster: Cluster) -> None:
    pod_of = {node: pod for pod, node in cluster.await_members(3).items()}
    _, group = cluster.status("kvorum-0")["groups"]
    leader = pod_of[group["leader"]]
    counters = Counters([CLIENT])
    wait("the first increment", lambda: counters.acknowledged[CLIENT])
    kill(cluster, leader)
    counters.report(f"the leader {leader} was killed")
    counters.finish(connect_as_application(CLIENT))
    ok("the client's connection stays open through the failover, and its counter is exact")


def check_proxy_kill(cluster: Cluster) -> None:
    (proxy,) = cluster.pods(PROXIES)
    kill(cluster, proxy)
    assert wait("the Service", lambda: connect_as_application(CLIENT)).call("GET", "saved") == "1"
    ok("a killed proxy comes back, and the client reads through it")


def kill(cluster: Cluster, pod: str) -> None:
    """Sends SIGKILL to the pod's Kvorum, and waits until its successor is ready."""
    process, _ = process_of(pod, "KVORUM_REQUIREPASS_FILE")
    os.kill(int(process.name), signal.SIGKILL)

    def is_back() -> bool:
        (container,) = cluster.get(f"pod/{pod}")["status"]["containerStatuses"]
        return bool(container["restartCount"] == 1 and container["ready"])

    wait(f"the restart of {pod}", is_back)
