"""Runs the chart with the values that are off by default."""

import re
import ssl
import urllib.request
from pathlib import Path

from installation import PASSWORD, Cluster
from programs import issue_certificate, ok, run, wait

# Kubernetes would expand the variable, and the quote must survive YAML.
MASTER_NAME = 'a"$(POD_NAME)'
EVERYTHING = {
    "history": "6h",
    "userId": 1_000_000,
    "auth": {"existingSecret": "kvorum"},
    "memory": {"maxmemory": 100_000_000},
    "tls": {"enabled": True, "existingSecret": "certificate"},
    "zones": {"enabled": True},
    "sentinel": {"enabled": True, "port": 5000, "masterName": MASTER_NAME, "auth": True},
    "proxy": {"enabled": True},
    "backup": {"enabled": True, "keep": 1, "withSettings": True},
    "settings": {"slowlog-log-slower-than": 2_000_000, "protected-mode": False},
    "tolerations": [{"key": "databases", "operator": "Exists"}],
}


def check_all_features(cluster: Cluster) -> None:
    # The names that values.yaml asks for.
    issue_certificate(Path("ca"))
    issue_certificate(Path("tls"), "DNS:kvorum,DNS:kvorum-proxy,DNS:*.kvorum-nodes.default.svc", Path("ca"))
    run("kubectl", "create", "secret", "generic", "certificate", "--from-file=ca.crt,tls.crt,tls.key")
    run("kubectl", "create", "secret", "generic", "kvorum", f"--from-literal=password={PASSWORD}")
    cluster.tls = ssl.create_default_context(cafile="ca.crt")
    cluster.tls.check_hostname = False
    cluster.install(EVERYTHING)
    members = cluster.await_members(3)
    assert "kvorum-2.kvorum-nodes" in cluster.execute("kvorum-0", "kvorum", "cluster", "status")
    assert cluster.execute("kvorum-0", "id", "-u").strip() == "1000000"
    server = cluster.connect("kvorum-1")
    expected = {"maxmemory": "100000000", "slowlog-log-slower-than": "2000000", "protected-mode": "no"}
    assert {name: server.call("CONFIG", "GET", name)[1] for name in expected} == expected
    # The test's Kubernetes puts each pod into a zone of the pod's name.
    wait("the zones", lambda: {node["zone"] for node in cluster.status("kvorum-0")["nodes"]} == members.keys())
    sentinel = cluster.connect("kvorum-0", 5000)
    host, _ = wait("a master", lambda: sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME))
    assert host.split(".")[0] in members
    ok("three pods form a cluster with TLS, zones, a Sentinel port, a chosen user id and further settings")

    run("kubectl", "rollout", "status", "daemonset/kvorum-proxy")
    wait("the proxy", lambda: cluster.execute("kvorum-0", "kvorum", "health", "--node", "kvorum-proxy:6379"))
    ok("the machine's proxy joins over TLS, and answers under its Service's name")

    server.call("SET", "saved", "1")
    for job in "older", "newer":
        take_backup(job)
    start_shell()
    (kept,) = cluster.execute("job/shell", "ls", "/backups").split()
    assert kept in run("kubectl", "logs", "job/newer")
    server.call("FLUSHALL")
    cluster.execute("job/shell", "kvorum", "import", f"/backups/{kept}", "--node", "kvorum:6379", "--with-settings")
    assert server.call("GET", "saved") == "1"
    ok("the CronJob backs up over TLS and deletes the older backup, and the shell's pod restores it")

    url = f"https://{cluster.pods()['kvorum-1']['status']['podIP']}:7379/metrics"

    def has_metrics() -> bool:
        metrics = urllib.request.urlopen(url, timeout=10, context=cluster.tls).read().decode()
        names = "kvorum_last_backup_timestamp_seconds", "kvorum_history_seconds"
        return all(re.search(rf"\n{name} [1-9]", metrics) for name in names)

    wait("the metrics", has_metrics)
    ok("the metrics show the backup and the history")


def check_growing_cache(cluster: Cluster) -> None:
    cluster.install({"size": 1, "mode": "cluster", "storage": {"type": "memory"}, "memory": {"policy": "allkeys-lru"}})
    server = cluster.connect("kvorum-0")
    expected = {"cluster-enabled": "yes", "storage": "memory", "maxmemory-policy": "allkeys-lru"}
    assert {name: server.call("CONFIG", "GET", name)[1] for name in expected} == expected
    founder = cluster.await_members(1)
    cluster.upgrade({"size": 3})
    assert cluster.await_members(3).items() >= founder.items()
    ok("a cache in cluster mode grows from one pod to three")


def take_backup(job: str) -> None:
    run("kubectl", "create", "job", job, "--from=cronjob/kvorum-backup")
    run("kubectl", "wait", f"job/{job}", "--for=condition=Complete", "--timeout=200s")


def start_shell() -> None:
    run("kubectl", "create", "job", "shell", "--from=cronjob/kvorum-backup-shell")
    run("kubectl", "wait", "job/shell", "--for=jsonpath={.status.ready}=1", "--timeout=200s")
