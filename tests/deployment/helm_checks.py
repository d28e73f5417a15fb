"""Lints the chart in conf/helm, and checks what it and conf/kubernetes render. tests/kubernetes runs their pods."""

import json
import shutil
import subprocess
from typing import Any

import yaml
from checking import CONF, PASSWORD, ok, run
from containers import Network

CHART = CONF / "helm/kvorum"
MINIMAL = {"auth": {"password": PASSWORD}}
EVERYTHING = {
    "size": 4,
    "history": "6h",
    "auth": {"existingSecret": "login"},
    "tls": {"enabled": True, "existingSecret": "certificate"},
    "sourceAuthorities": {"existingConfigMap": "authorities"},
    "standbyAddress": ["west.example.com:6379"],
    "pairService": {"enabled": True, "sourceRanges": ["10.0.0.0/8"]},
    "zones": {"enabled": True},
    "sentinel": {"enabled": True, "auth": True},
    "monitoring": {"enabled": True, "alerts": True, "disabledAlerts": ["KvorumNoBackup"], "dashboard": True},
    "proxy": {"enabled": True},
    "backup": {"enabled": True},
    "settings": {"shutdown-timeout": 100},
}
# Wrong values, and a part of the error for each.
REFUSED = {
    "auth.password=": "auth.existingSecret",
    "size=2": "size",
    "spill.max=40Gi": "max",
    "replicaCount=3": "replicaCount",
    "backup.keep=0": "keep",
    "backup.upload.remote=s3://bucket": "remote",
    "backup.enabled=true,backup.upload.remote=store:bucket": "backup.upload.existingSecret",
    "proxy.memoryLimit=512mb": "memoryLimit",
    "userId=0": "userId",
    "tls.enabled=true": "tls.existingSecret",
    "mode=cluster,sentinel.enabled=true": "mode=plain",
    "mode=cluster,spread={cache:}": "spread needs mode=plain",
    "spread={cache:*}": "spread",
    "memory.evictOnly={cache:*}": "evictOnly",
    "memory.evictOnly={cache:},memory.policy=allkeys-lru": "needs memory.policy=noeviction",
    "cache=true,memory.evictOnly={cache:}": "memory.evictOnly alone",
    "cache=true,history=1h": "storage.type=disk",
    "history=1h,storage.type=memory": "storage.type=disk",
    "standbyAddress={west.example.com}": "standbyAddress",
    "standbyAddress={redis://west:6379}": "standbyAddress",
    f"standbyAddress={{{','.join(['west:6379'] * 17)}}}": "standbyAddress",
    "pairService.enabled=true": "sourceRanges must list",
    "pairService.enabled=true,pairService.sourceRanges={10.0.0.1}": "sourceRanges",
    "pairService.enabled=true,pairService.type=NodePort,pairService.sourceRanges={10.0.0.0/8}": "type=LoadBalancer",
    "pairService.enabled=true,pairService.type=ClusterIP,pairService.nodePort=30000": "type=NodePort",
    "zones.enabled=true,size=6": "Kubernetes 1.35",
}
OPENSHIFT = "--api-versions=security.openshift.io/v1"
Spec = dict[str, Any]
# By kind and name.
Objects = dict[tuple[str, str], Spec]


def helm(values: Spec, *words: str) -> str:
    return run("helm", *words, CHART, "--kube-version", "1.35.0", "--values", "-", input=json.dumps(values))


def read_objects(text: str) -> Objects:
    return {(found["kind"], found["metadata"]["name"]): found for found in yaml.safe_load_all(text) if found}


def render(values: Spec, *flags: str) -> Objects:
    return read_objects(helm(values, "template", *flags, "kvorum"))


def pod_templates(objects: Objects) -> list[Spec]:
    """That of the nodes, and then those of the backup's jobs and of the proxies."""
    jobs = [found["spec"]["jobTemplate"] for (kind, _), found in objects.items() if kind == "CronJob"]
    proxies = [found for (kind, _), found in objects.items() if kind == "DaemonSet"]
    return [owner["spec"]["template"] for owner in [objects["StatefulSet", "kvorum"], *jobs, *proxies]]


def check_values(network: Network) -> None:
    helm({}, "lint")
    for values in MINIMAL, EVERYTHING:
        helm(values, "lint", "--strict")
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] in run(network.kvorum, "--version")
    for wrong, expected in REFUSED.items():
        words = ["helm", "template", CHART, "--kube-version", "1.34.0", "--set", f"auth.password=x,{wrong}"]
        done = subprocess.run(words, capture_output=True, text=True)
        assert done.returncode != 0 and expected in done.stderr, (wrong, done.stderr)
    ok("helm: the chart passes helm lint, and refuses wrong values")


def check_user_ids() -> None:
    for value, flags, expected in (
        ("auto", [], 10001),
        ("auto", [OPENSHIFT], None),
        ("assigned", [], None),
        (1_000_620_000, [OPENSHIFT], 1_000_620_000),
    ):
        for template in pod_templates(render(EVERYTHING | {"userId": value}, *flags)):
            security = template["spec"]["securityContext"]
            assert [security.get(field) for field in ("runAsUser", "runAsGroup", "fsGroup")] == [expected] * 3
    ok("helm: all pods have the chosen user id, or none where the platform assigns it")


def check_stopping(objects: Objects, shutdown_seconds: int) -> None:
    nodes, *others = pod_templates(objects)
    labels = nodes["metadata"]["labels"]
    for service in "kvorum", "kvorum-nodes":
        assert objects["Service", service]["spec"]["selector"] == labels
    assert objects["PodDisruptionBudget", "kvorum"]["spec"]["selector"]["matchLabels"] == labels
    assert not any(labels.items() <= other["metadata"]["labels"].items() for other in others)
    _, hook_seconds = nodes["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
    assert nodes["spec"]["terminationGracePeriodSeconds"] > int(hook_seconds) + shutdown_seconds


def check_spilling() -> None:
    pod = pod_templates(render(MINIMAL | {"spill": {"max": "40gb", "volume": {"emptyDir": {}}}}))[0]["spec"]
    (container,) = pod["containers"]
    env = {entry["name"]: entry.get("value") for entry in container["env"]}
    assert env["KVORUM_SPILL_MAX"] == "40gb" and {"name": "spill", "emptyDir": {}} in pod["volumes"]
    assert {"name": "spill", "mountPath": env["KVORUM_SPILL_DIR"]} in container["volumeMounts"]


def check_standby() -> None:
    pod = pod_templates(render(MINIMAL | {"standbyOf": {"existingSecret": "east"}}))[0]["spec"]
    source = {"secretKeyRef": {"name": "east", "key": "url"}}
    assert {"name": "KVORUM_STANDBY_OF", "valueFrom": source} in pod["containers"][0]["env"]


def check_standby_address() -> None:
    for addresses, expected in (["west:6379", "[fd00::1]:7001"], "west:6379,[fd00::1]:7001"), ([], None), (None, None):
        (container,) = pod_templates(render(MINIMAL | {"standbyAddress": addresses}))[0]["spec"]["containers"]
        env = {entry["name"]: entry.get("value") for entry in container["env"]}
        assert env.get("KVORUM_STANDBY_ADDRESS") == expected


def check_pair_service() -> None:
    """A value of None is left out, as after `helm upgrade --reuse-values` from a release that lacked it."""
    for values in {}, {"pairService": None}, {"standbyOf": {"existingSecret": "east"}, "standbyAddress": ["west:1"]}:
        services = [found["spec"] for (kind, _), found in render(MINIMAL | values).items() if kind == "Service"]
        assert [service.get("type") for service in services] == [None, None]
    port, ranges = {"name": "client", "port": 6379, "targetPort": "client"}, ["10.0.0.0/8", "fd00::/8"]
    balancer = {"type": "LoadBalancer", "loadBalancerSourceRanges": ranges, "allocateLoadBalancerNodePorts": False}
    for values, expected in (
        ({"type": None, "sourceRanges": ranges}, balancer),
        ({"sourceRanges": ranges, "nodePort": 30379}, balancer | {"ports": [port | {"nodePort": 30379}]}),
        ({"type": "NodePort", "nodePort": 30379}, {"type": "NodePort", "ports": [port | {"nodePort": 30379}]}),
        ({"type": "ClusterIP"}, {"type": "ClusterIP"}),
    ):
        values |= {"enabled": True, "annotations": {"example.com/internal": "true"}}
        objects = render(MINIMAL | {"sentinel": {"enabled": True}, "pairService": values})
        service, labels = objects["Service", "kvorum-pair"], pod_templates(objects)[0]["metadata"]["labels"]
        assert service["spec"] == {"selector": labels, "ports": [port]} | expected, service
        assert service["metadata"]["annotations"] == values["annotations"]
    ok("helm: only pairService opens a port to the outside, and only the client port")


def check_proxies() -> None:
    """A value of None is left out, as after `helm upgrade --reuse-values` from a release that lacked it."""
    for values in {}, {"proxy": None}:
        assert not any(name == "kvorum-proxy" for _, name in render(MINIMAL | values))
    bare = dict.fromkeys(yaml.safe_load((CHART / "values.yaml").read_text())["proxy"]) | {"enabled": True}
    assert render(MINIMAL | {"proxy": bare}) == render(MINIMAL | {"proxy": {"enabled": True}})

    of_nodes = {"nodeSelector": {"pool": "databases"}, "tolerations": [{"key": "databases", "operator": "Exists"}]}
    of_proxies = {"nodeSelector": {"pool": "shop"}, "tolerations": [{"key": "shop", "operator": "Exists"}]}
    for placement in {}, of_proxies:
        proxy = {"enabled": True, "settings": {"shutdown-timeout": 200}} | placement
        objects = render(EVERYTHING | of_nodes | {"proxy": proxy})
        pods = [template["spec"] for template in pod_templates(objects)]
        placements = [{field: pod[field] for field in of_nodes if field in pod} for pod in pods]
        assert placements == [of_nodes, of_nodes, of_nodes, placement]
        assert pods[-1]["containers"][0]["args"] == ["proxy", "--shutdown-timeout", "200"]
        assert pods[-1]["terminationGracePeriodSeconds"] == 220
        service = objects["Service", "kvorum-proxy"]["spec"]
        assert service["selector"] == pod_templates(objects)[-1]["metadata"]["labels"]
        assert service["internalTrafficPolicy"] == "Local"
    ok("helm: the proxies are off by default, and have their own machines, settings and Service")

    eviction = "cluster-autoscaler.kubernetes.io/enable-ds-eviction"
    for given in {}, {"example.com/team": "shop"}, {eviction: "true"}:
        pod = pod_templates(render(MINIMAL | {"proxy": {"enabled": True, "podAnnotations": given}}))[-1]
        assert pod["metadata"]["annotations"] == {eviction: "false"} | given
    ok("helm: the Cluster Autoscaler leaves the proxies running while it drains a machine")


def check_spread() -> None:
    for prefixes, expected in ([":1:", "$(cache)"], ":1:,$$(cache)"), ([], None), (None, None):
        (container,) = pod_templates(render(MINIMAL | {"spread": prefixes}))[0]["spec"]["containers"]
        assert {entry["name"]: entry.get("value") for entry in container["env"]}.get("KVORUM_SPREAD") == expected
    ok("helm: the nodes get the prefixes to spread")


def check_evict_only() -> None:
    for memory, expected in (
        ({"evictOnly": [":1:", "keep=:1:s"], "evictOnlyPolicy": "allkeys-lru"}, [":1:,keep=:1:s", "allkeys-lru"]),
        ({"evictOnly": ["none"], "policy": "allkeys-lru"}, ["none", None]),
        ({"evictOnly": None, "evictOnlyPolicy": None}, [None, None]),
    ):
        (container,) = pod_templates(render(MINIMAL | {"memory": memory}))[0]["spec"]["containers"]
        variables = {entry["name"]: entry.get("value") for entry in container["env"]}
        assert [variables.get("KVORUM_EVICT_ONLY"), variables.get("KVORUM_EVICT_ONLY_POLICY")] == expected
    ok("helm: the nodes get the list of keys to evict")


def check_cache() -> None:
    chosen: Spec = {"storage": {"type": "disk"}, "memory": {"policy": "allkeys-lru"}}
    cases: list[tuple[Spec, list[str | None]]] = [
        ({}, [None, "disk", "noeviction"]),
        ({"cache": True}, ["auto", "memory", None]),
        ({"cache": True} | chosen, ["auto", "disk", "allkeys-lru"]),
    ]
    for values, expected in cases:
        (container,) = pod_templates(render(MINIMAL | values))[0]["spec"]["containers"]
        variables = {entry["name"]: entry.get("value") for entry in container["env"]}
        assert [variables.get(f"KVORUM_{name}") for name in ("CACHE", "STORAGE", "MAXMEMORY_POLICY")] == expected
    ok("helm: cache changes only defaults")


def check_memory(objects: Objects, maxmemory: str | None) -> None:
    (container,) = pod_templates(objects)[0]["spec"]["containers"]
    assert container["resources"]["limits"] == {"memory": "2Gi"}
    assert {entry["name"]: entry.get("value") for entry in container["env"]}.get("KVORUM_MAXMEMORY") == maxmemory


def selects(selector: Spec, labels: dict[str, str]) -> bool:
    assert all(term["operator"] == "In" for term in selector["matchExpressions"])
    has_values = all(labels.get(term["key"]) in term["values"] for term in selector["matchExpressions"])
    return has_values and selector["matchLabels"].items() <= labels.items()


def check_monitoring(objects: Objects) -> None:
    monitor = objects["PodMonitor", "kvorum"]["spec"]
    (endpoint,) = monitor["podMetricsEndpoints"]
    assert endpoint["scheme"] == "https"
    nodes, *_, proxies = templates = pod_templates(objects)
    selected = [pod for pod in templates if selects(monitor["selector"], pod["metadata"]["labels"])]
    assert selected == [nodes, proxies]
    for pod in selected:
        assert {"name": endpoint["port"], "containerPort": 7379} in pod["spec"]["containers"][0]["ports"]
    sources = {rule["targetLabel"]: rule["sourceLabels"] for rule in endpoint["relabelings"]}
    assert sources["component"] == ["__meta_kubernetes_pod_label_app_kubernetes_io_component"]
    assert proxies["metadata"]["labels"]["app.kubernetes.io/component"] == "proxy"
    (group,) = yaml.safe_load((CONF / "prometheus/alerts.yaml").read_text())["groups"]
    group["rules"] = [rule for rule in group["rules"] if rule["alert"] != "KvorumNoBackup"]
    assert objects["PrometheusRule", "kvorum"]["spec"]["groups"] == [group]
    board = objects["ConfigMap", "kvorum-dashboard"]["data"]["kvorum.json"]
    assert json.loads(board) == json.loads((CONF / "grafana/kvorum.json").read_text())
    ok("helm: the monitor scrapes nodes and proxies, and the alerts and the board are those of conf/")


def check(network: Network) -> None:
    check_values(network)
    check_user_ids()
    everything = render(EVERYTHING)
    check_monitoring(everything)
    manifests = shutil.copytree(CONF / "kubernetes", network.directory / "manifests")
    (manifests / "password").write_text(PASSWORD)
    check_stopping(everything, shutdown_seconds=100)
    check_stopping(render(MINIMAL), shutdown_seconds=10)
    kustomized = read_objects(run("kubectl", "kustomize", manifests))
    check_stopping(kustomized, shutdown_seconds=10)
    ok("helm and manifests: the Services and the disruption budget select the nodes, which get the time to stop")
    # A default of 0 would take the limit from the nodes of release 0.4 during a rolling upgrade.
    for objects in kustomized, render(MINIMAL), render(MINIMAL | {"memory": {"maxmemory": None}}):
        check_memory(objects, None)
    for value in "60%", "1gb", 100_000_000, 0:
        check_memory(render(MINIMAL | {"memory": {"maxmemory": value}}), str(value))
    check_spilling()
    ok("helm and manifests: only the container's memory is limited, unless maxmemory is given")
    check_spread()
    check_evict_only()
    check_cache()
    check_standby()
    check_standby_address()
    ok("helm: a standby's source comes from a Secret, and the nodes get their cluster's address")
    check_pair_service()
    check_proxies()
