"""Starts the programs of a Kubernetes with one machine, in the present directory, which is the state directory.

The namespace `default` enforces the `restricted` security level, and the DNS caches answers for 30 seconds.
"""

import json
import os
import secrets
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

import images
from programs import Json, create, issue_certificate, resource, run, wait

VOLUME_COUNT = 12


@dataclass(frozen=True)
class Network:
    # The machine's address on the pods' bridge.
    gateway: str
    pods: str
    services: str
    everywhere: str


IPV4 = Network("10.244.0.1", "10.244.0.0/24", "10.96.0.0/24", "0.0.0.0/0")
IPV6 = Network("fd00:244::1", "fd00:244::/64", "fd00:96::/112", "::/0")


def start(network: Network, programs: Path, archives: Path) -> None:
    start_bridge(network)
    start_containerd(network, programs / "debian/usr/lib/cni")
    start_api_server(network)
    for archive in archives.iterdir():
        run("ctr", "--namespace", "k8s.io", "images", "import", archive)
    alone = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
    spawn(f"kube-scheduler {alone}")
    spawn(
        f"kube-controller-manager {alone} --root-ca-file authority.crt --service-account-private-key-file api.key "
        "--flex-volume-plugin-dir plugins --pvclaimbinder-sync-period 2s"
    )
    # With these zeros it leaves the kernel's settings alone.
    spawn(
        f"kube-proxy --kubeconfig kubeconfig --proxy-mode iptables --cluster-cidr {network.pods} --oom-score-adj 0 "
        "--conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 "
        "--iptables-localhost-nodeports=false"
    )
    start_kubelet(network)
    start_dns(network)
    create_volumes()
    fit_pods_to_one_machine()
    run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
    wait("the machine", lambda: run("kubectl", "wait", "node/machine", "--for=condition=Ready", "--timeout=60s"))


def spawn(command: str) -> None:
    """Starts a program that runs as long as the namespaces exist. If it exits, the scenario fails at once."""
    words = command.split()
    path = Path(f"/var/log/{words[0]}.log")

    def supervise() -> None:
        with path.open("a") as log:
            subprocess.run(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        print(f"{words[0]} has exited:\n{path.read_text()[-2000:]}", flush=True)
        os._exit(1)

    threading.Thread(target=supervise, daemon=True).start()


def mutate_pods(name: str, patches: list[str], mark: str) -> None:
    """Changes every new pod, so that it contains `mark`. A patch is a CEL expression for a list of JSON patches."""
    version = "admissionregistration.k8s.io/v1beta1"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    policy = {
        "matchConstraints": {"resourceRules": [rule]},
        "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": patch}} for patch in patches],
    }
    create(
        resource(version, "MutatingAdmissionPolicy", name, spec=policy),
        resource(version, "MutatingAdmissionPolicyBinding", name, spec={"policyName": name}),
    )
    security = {"runAsNonRoot": True, "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    container = {"name": "pause", "image": images.PAUSE, "securityContext": security}
    spec = {"containers": [container], "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}}
    pod = json.dumps(resource("v1", "Pod", "trial", spec=spec))
    trial = "kubectl create --dry-run=server -o json -f -".split()
    wait(f"the policy {name} to take effect", lambda: mark in run(*trial, stdin=pod))


def start_bridge(network: Network) -> None:
    run("ip", "link", "set", "lo", "up")
    # Without a hardware address of its own, a bridge changes it as pods come and go.
    run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
    address = f"{network.gateway}/{network.pods.split('/')[1]}"
    run("ip", "address", "add", address, "dev", "pods", *(["nodad"] if network == IPV6 else []))
    forwarding = "ipv6/conf/all/forwarding" if network == IPV6 else "ipv4/ip_forward"
    for setting in forwarding, "bridge/bridge-nf-call-iptables", "bridge/bridge-nf-call-ip6tables":
        Path("/proc/sys/net", setting).write_text("1")


def start_containerd(network: Network, plugins: Path) -> None:
    addresses = {"type": "host-local", "subnet": network.pods, "routes": [{"dst": network.everywhere}]}
    bridge = {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True, "ipam": addresses}
    Path("cni").mkdir()
    Path("cni/pods.conflist").write_text(json.dumps({"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}))
    # `opt` would write to /opt, and these snapshotters would look for kernel modules.
    unused = ["internal.v1.opt", *(f"snapshotter.v1.{name}" for name in ("aufs", "btrfs", "devmapper", "zfs"))]
    Path("containerd.toml").write_text(f"""
        version = 2
        disabled_plugins = {json.dumps([f"io.containerd.{name}" for name in unused])}
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{images.PAUSE}"
        restrict_oom_score_adj = true
        cni = {{bin_dir = "{plugins}", conf_dir = "{Path.cwd()}/cni"}}
    """)
    spawn("containerd --config containerd.toml")


def start_api_server(network: Network) -> None:
    issue_certificate(Path("authority"))
    issue_certificate(Path("api"), "IP:127.0.0.1", Path("authority"))
    token = secrets.token_hex()
    Path("tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    server = {"server": "https://127.0.0.1:6443", "certificate-authority": str(Path.cwd() / "authority.crt")}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    Path("kubeconfig").touch(0o600)
    Path("kubeconfig").write_text(json.dumps(kubeconfig))
    etcd = "http://127.0.0.1:2379"
    spawn(
        f"etcd --data-dir etcd --listen-client-urls {etcd} --advertise-client-urls {etcd} "
        "--listen-peer-urls http://127.0.0.1:2380"
    )
    spawn(
        f"kube-apiserver --etcd-servers {etcd} --bind-address 127.0.0.1 --advertise-address {network.gateway} "
        "--tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv --authorization-mode RBAC "
        "--service-account-key-file api.key --service-account-signing-key-file api.key --service-account-issuer test "
        f"--service-cluster-ip-range {network.services} --kubelet-preferred-address-types InternalIP "
        "--feature-gates MutatingAdmissionPolicy=true --runtime-config admissionregistration.k8s.io/v1beta1=true"
    )
    wait("the API server", lambda: run("kubectl", "get", "--raw", "/readyz"))


def start_kubelet(network: Network) -> None:
    signals = "memory.available", "nodefs.available", "nodefs.inodesFree", "imagefs.available"
    settings = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": network.gateway,
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [network.gateway],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        # The rest keeps it from managing the machine.
        "featureGates": {"KubeletInUserNamespace": True},
        "cgroupDriver": "cgroupfs",
        "enforceNodeAllocatable": [],
        "evictionHard": dict.fromkeys(signals, "0%"),
        "imageGCHighThresholdPercent": 100,
        "oomScoreAdj": 0,
        "maxOpenFiles": 16384,
        "failSwapOn": False,
        "volumePluginDir": str(Path.cwd() / "plugins"),
    }
    Path("kubelet.json").write_text(json.dumps(settings))
    spawn(f"kubelet --kubeconfig kubeconfig --config kubelet.json --node-ip {network.gateway}")


def start_dns(network: Network) -> None:
    """§ The cache stays on: it is why a restarted pod cannot be reached by its name for a while."""
    Path("Corefile").write_text(f"""
        cluster.local {{
            bind {network.gateway}
            errors
            cache 30
            kubernetes {{
                kubeconfig {Path.cwd()}/kubeconfig test
                ttl 30
            }}
        }}
        . {{
            bind {network.gateway}
            template ANY ANY {{
                rcode NXDOMAIN
            }}
        }}
    """)
    spawn("coredns -conf Corefile")


def create_volumes() -> None:
    """A stock of empty volumes, each used once. They belong to root, so a pod can write only through `fsGroup`."""
    storage_class = resource("storage.k8s.io/v1", "StorageClass", "local", provisioner="kubernetes.io/no-provisioner")
    storage_class["volumeBindingMode"] = "WaitForFirstConsumer"
    storage_class["metadata"]["annotations"] = {"storageclass.kubernetes.io/is-default-class": "true"}
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    volumes: list[Json] = []
    for number in range(VOLUME_COUNT):
        path = Path.cwd() / f"volume-{number}"
        path.mkdir()
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "20Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        }
        volumes.append(resource("v1", "PersistentVolume", path.name, spec=spec))
    create(storage_class, *volumes)


def fit_pods_to_one_machine() -> None:
    """Lets the files and commands run unchanged, although they ask for three large machines, or three zones."""
    mutate_pods(
        "one-machine",
        [
            'has(object.spec.affinity) ? [JSONPatch{op: "remove", path: "/spec/affinity"}] : []',
            """has(object.spec.topologySpreadConstraints) ? [
                JSONPatch{op: "remove", path: "/spec/topologySpreadConstraints"},
                JSONPatch{op: "add", path: "/metadata/labels/topology.kubernetes.io~1zone", value: object.metadata.name}
            ] : []""",
            """[JSONPatch{op: "add", path: "/spec/containers/0/resources/requests",
                value: {"cpu": "200m", "memory": "32Mi"}}]""",
        ],
        "32Mi",
    )
