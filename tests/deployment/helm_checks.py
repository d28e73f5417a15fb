"""Lints the chart in conf/helm, and runs what it renders: with its defaults, with every feature, and as a cache."""

import base64
import json
import re
import subprocess
from pathlib import Path

import yaml
from checking import CONF, PASSWORD, WAIT_SECONDS_MAX, get, ok, run, wait
from containers import Network
from kubernetes_checks import check_cluster
from pods import NAMESPACE, NodePod, Objects, Pod, Spec, read_objects, settle

CHART = CONF / "helm/kvorum"
MINIMAL = {"auth": {"password": PASSWORD}}
EVERYTHING = {
    "size": 4,
    "history": "6h",
    "auth": {"existingSecret": "login"},
    "memory": {"maxmemory": 100_000_000},
    "tls": {"enabled": True, "existingSecret": "certificate"},
    "zones": {"enabled": True},
    "sentinel": {"enabled": True, "port": 5000, "masterName": 'a"$(POD_NAME)', "auth": True},
    "monitoring": {"enabled": True, "alerts": True, "disabledAlerts": ["KvorumNoBackup"], "dashboard": True},
    "backup": {"enabled": True, "keep": 1, "withSettings": True},
    "settings": {"slowlog-log-slower-than": 2_000_000, "protected-mode": False},
    "tolerations": [{"key": "databases", "operator": "Exists"}],
}
# Wrong values, and a part of the error for each.
REFUSED = {
    "auth.password=": "auth.existingSecret",
    "size=2": "size",
    "replicaCount=3": "replicaCount",
    "backup.keep=0": "keep",
    "tls.enabled=true": "tls.existingSecret",
    "mode=cluster,sentinel.enabled=true": "mode=plain",
    "history=1h,storage.type=memory": "storage.type=disk",
    "zones.enabled=true,size=6": "Kubernetes 1.35",
}


def helm(values: Spec, *words: str) -> str:
    flags = ["--namespace", NAMESPACE, "--kube-version", "1.35.0", "--values", "-"]
    return run("helm", *words, CHART, *flags, input=json.dumps(values))


def render(release: str, values: Spec) -> Objects:
    helm(values, "lint", "--strict")
    return read_objects(helm(values, "template", release))


def secret(values: dict[str, bytes]) -> Spec:
    return {"data": {key: base64.b64encode(value) for key, value in values.items()}}


def certificate(directory: Path, name: str) -> Spec:
    """A Secret with the names that values.yaml asks for."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
    for flags in (
        "-subj /CN=authority -keyout ca.key -out ca.crt",
        "-subj /CN=node -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE "
        f"-addext subjectAltName=DNS:{name},DNS:*.{name}-nodes.{NAMESPACE}.svc",
    ):
        run(*request.split(), *flags.split(), cwd=directory)
    return secret({key: (directory / key).read_bytes() for key in ("ca.crt", "tls.crt", "tls.key")})


def check_values(network: Network) -> None:
    helm({}, "lint")
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] in run(network.kvorum, "--version")
    for values, expected in REFUSED.items():
        words = ["helm", "template", CHART, "--kube-version", "1.34.0", "--set", f"auth.password=x,{values}"]
        done = subprocess.run(words, capture_output=True, text=True)
        assert done.returncode != 0 and expected in done.stderr, (values, done.stderr)
    ok("helm: the chart passes helm lint, and refuses wrong values")


def check_everything(network: Network) -> None:
    objects, name = render("all", EVERYTHING), "all-kvorum"
    objects["Secret", "login"] = secret({"password": PASSWORD.encode()})
    objects["Secret", "certificate"] = certificate(network.directory, name)
    pods = [NodePod(network, objects, 3)]
    wait("the pod that is no founder", pods[0].passes, "livenessProbe")
    pods[:0] = [NodePod(network, objects, ordinal) for ordinal in range(3)]
    settle(pods)
    assert pods[3].host in pods[0].execute("kvorum", "cluster", "status")
    expected = {"maxmemory": "100000000", "slowlog-log-slower-than": "2000000", "protected-mode": "no"}
    assert pods[1].client.config_get(*expected) == expected
    assert pods[1].environment["KVORUM_AVAILABILITY_ZONE"] == "zone-1"
    question = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", EVERYTHING["sentinel"]["masterName"]]
    assert wait("a master", pods[0].clients[5000].execute_command, *question)[0] in [pod.host for pod in pods]
    ok("helm: four pods form a cluster with TLS, zones, a Sentinel port and further settings")

    check_backups(network, objects, name, pods[0])
    check_monitoring(objects, name, pods[1])
    for pod in pods:
        pod.vanish()


def check_backups(network: Network, objects: Objects, name: str, node: NodePod) -> None:
    def start(job: str) -> Pod:
        template = objects["CronJob", f"{name}-{job}"]["spec"]["jobTemplate"]["spec"]["template"]
        assert not objects["Service", name]["spec"]["selector"].items() <= template["metadata"]["labels"].items()
        return Pod(network, objects, template["spec"], job)

    # The Service.
    network.addresses[name] = node.address
    wait("a write", node.client.set, "saved", "1")
    shell = start("backup-shell")
    assert start("backup").process.wait(WAIT_SECONDS_MAX) == 0
    shell.execute("sh", "-c", "mv /backups/*.rdb /backups/kvorum-20010101T000000Z.rdb")
    assert start("backup").process.wait(WAIT_SECONDS_MAX) == 0
    (kept,) = shell.execute("ls", "/backups").split()
    wait("the flush", node.client.flushall)
    shell.execute("kvorum", "import", f"/backups/{kept}", "--node", f"{name}:6379", "--with-settings")
    assert wait("a read", node.client.get, "saved") == "1"
    ok("helm: the CronJob backs up and deletes the older backup, and the shell's pod restores it")


def check_monitoring(objects: Objects, name: str, node: NodePod) -> None:
    monitor = objects["PodMonitor", name]["spec"]
    assert monitor["selector"]["matchLabels"] == objects["Service", name]["spec"]["selector"]
    (endpoint,) = monitor["podMetricsEndpoints"]
    url = f"{endpoint['scheme']}://{node.address}:{node.ports[endpoint['port']]}/metrics"
    wait("the backup's time", lambda: re.search(r"\nkvorum_last_backup_timestamp_seconds [1-9]", get(url)))
    wait("the history", lambda: re.search(r"\nkvorum_history_seconds [1-9]", get(url)))
    (group,) = yaml.safe_load((CONF / "prometheus/alerts.yaml").read_text())["groups"]
    group["rules"] = [rule for rule in group["rules"] if rule["alert"] != "KvorumNoBackup"]
    assert objects["PrometheusRule", name]["spec"]["groups"] == [group]
    board = objects["ConfigMap", f"{name}-dashboard"]["data"]["kvorum.json"]
    assert json.loads(board) == json.loads((CONF / "grafana/kvorum.json").read_text())
    ok("helm: the monitor's endpoint shows the backup, and the alerts and the board are those of conf/")


def check_growing_cache(network: Network) -> None:
    values = MINIMAL | {"mode": "cluster", "storage": {"type": "memory"}, "memory": {"policy": "allkeys-lru"}}
    pods = [NodePod(network, render("cache", values | {"size": 1}), 0)]
    settle(pods)
    expected = {"cluster-enabled": "yes", "storage": "memory", "maxmemory-policy": "allkeys-lru"}
    assert pods[0].client.config_get(*expected) == expected
    grown = render("cache", values)
    pods += [NodePod(network, grown, ordinal) for ordinal in (1, 2)]
    ids = settle(pods)
    pods[0].stop()
    pods[0] = NodePod(network, grown, 0)
    assert settle(pods) == ids
    ok("helm: a cache in cluster mode grows from one pod to three")
    for pod in pods:
        pod.vanish()


def check(network: Network) -> None:
    check_values(network)
    check_growing_cache(network)
    check_everything(network)
    check_cluster(network, render("kvorum", MINIMAL), "helm")
