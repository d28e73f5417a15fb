"""Runs the chart and the sidecar where user ids are assigned, on IPv6 only, and with sources that use TLS."""

from pathlib import Path

import images
from control_plane import mutate_pods, spawn
from counters import connect_as_application
from features import start_shell, take_backup
from installation import Cluster
from programs import create, failure_of, issue_certificate, ok, resource, run, wait

ASSIGNED_ID = 1_000_620_000


def check_assigned_user(cluster: Cluster) -> None:
    imitate_openshift()
    cluster.install({"backup": {"enabled": True}})
    application = cluster.start_application()[0]
    assert connect_as_application(application).call("SET", "saved", "1") == "OK"
    take_backup("backup")
    start_shell()
    for pod in "kvorum-0", "job/shell", application:
        # OpenShift would have refused a pod that asks for another id.
        assert cluster.execute(pod, "sh", "-c", "id -u; id -G").split() == [str(ASSIGNED_ID), "0", str(ASSIGNED_ID)]
    assert cluster.execute("job/shell", "ls", "/backups").strip().endswith(".rdb")
    ok("the nodes, the backups and the sidecar run with an assigned user id")


def check_ipv6(cluster: Cluster) -> None:
    cluster.install({"backup": {"enabled": True}})
    cluster.await_members(3)
    application = cluster.start_application()[0]
    for pod in cluster.pods("app.kubernetes.io/name").values():
        assert [":" in address["ip"] for address in pod["status"]["podIPs"]] == [True]
    assert connect_as_application(application).call("SET", "saved", "1") == "OK"
    assert cluster.connect("kvorum-2").call("GET", "saved") == "1"
    cluster.execute("kvorum-0", "kvorum", "health")
    take_backup("through-the-service")
    ok("the nodes, their probes, the Service and the sidecar work in pods that have only IPv6 addresses")


def check_authorities(cluster: Cluster) -> None:
    issue_certificate(Path("private-authority"))
    public = start_source(cluster, "public", 6380, images.public_authority(cluster.state.parent))
    private = start_source(cluster, "private", 6381, Path("private-authority"))

    def import_from(source: str) -> str:
        return cluster.execute("kvorum-0", "kvorum", "import", source, "--temp-dir", "/data")

    cluster.install({"size": 1})
    import_from(public)
    assert cluster.connect("kvorum-0").call("GET", "public") == "1"
    assert "certificate" in failure_of(lambda: import_from(private))
    ok("the image trusts the public authorities, and no others")

    run("kubectl", "create", "configmap", "ours", "--from-file=bundle.pem=private-authority.crt")
    cluster.upgrade({"sourceAuthorities": {"existingConfigMap": "ours", "key": "bundle.pem"}})
    server = cluster.connect("kvorum-0")
    server.call("FLUSHALL")
    cluster.execute("kvorum-0", "kvorum", "import", private, "--temp-dir", "/data", "--dry-run")
    server.call("REPLICAOF", cluster.network.gateway, "6381", "TLS", "yes")
    assert wait("the source's key", lambda: server.call("GET", "private")) == "1"
    ok("with sourceAuthorities, an import and a node that follows a Redis trust a private authority")


def imitate_openshift() -> None:
    """Adds the API by which Helm recognises OpenShift, and gives ids to the pods that ask for none."""
    names = {"kind": "SecurityContextConstraints", "plural": "securitycontextconstraints"}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "security.openshift.io", "scope": "Cluster", "names": names, "versions": [version]}
    name = f"{names['plural']}.{spec['group']}"
    create(resource("apiextensions.k8s.io/v1", "CustomResourceDefinition", name, spec=spec))
    patches = [
        f"has(object.spec.securityContext.{field}) ? [] : "
        f'[JSONPatch{{op: "add", path: "/spec/securityContext/{field}", value: {ASSIGNED_ID}}}]'
        for field in ("runAsUser", "fsGroup")
    ]
    mutate_pods("assigned-ids", patches, str(ASSIGNED_ID))
    wait("OpenShift's API", lambda: "security.openshift.io/v1" in run("kubectl", "api-versions"))


def start_source(cluster: Cluster, name: str, port: int, authority: Path) -> str:
    """Starts a Redis with TLS that has the key `name`, and returns its URL."""
    host = cluster.network.gateway
    issue_certificate(Path(name), f"IP:{host}", authority)
    spawn(
        f"redis-server --bind {host} --protected-mode no --port 0 --tls-port {port} --tls-cert-file {name}.crt "
        f"--tls-key-file {name}.key --tls-auth-clients no --unixsocket {name}.sock --dbfilename {name}.rdb "
        "--repl-diskless-sync-delay 0"
    )
    wait("the source", lambda: run("redis-cli", "-s", f"{name}.sock", "SET", name, "1"))
    return f"rediss://{host}:{port}"
