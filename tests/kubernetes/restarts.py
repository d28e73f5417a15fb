"""Restarts and replaces the chart's pods under load, as fast as their readiness allows."""

import secrets
import time

from counters import Counters
from installation import Cluster, voters
from manual import Section
from programs import ok

UPGRADE_COUNT = 3
FILL_MEGABYTES = 200
VALUE_BYTES = 1000
# Leadership returns to the last pod only after it is ready, and its old address is in the DNS cache for this long.
AFTERMATH_SECONDS = 35


def check_upgrades(cluster: Cluster) -> None:
    cluster.install({})
    members = cluster.await_members(3)
    counters = Counters(cluster.start_application())
    for number in range(1, UPGRADE_COUNT + 1):
        before, start = cluster.pods(), time.monotonic()
        cluster.upgrade({"podAnnotations": {"upgrade": str(number)}})
        counters.report(f"rolling upgrade {number} took {time.monotonic() - start:.0f} s")
        for name, pod in cluster.pods().items():
            assert pod["status"]["podIP"] != before[name]["status"]["podIP"], f"{name} was not restarted"
    time.sleep(AFTERMATH_SECONDS)
    counters.finish(cluster.connect("kvorum-0"))
    assert cluster.await_members(3) == members
    assert_no_crashes(cluster)
    ok("the counters are exact, and each pod is the member that it was")


def check_replacement(cluster: Cluster) -> None:
    cluster.install({})
    cluster.await_members(3)
    server, value = cluster.connect("kvorum-0"), secrets.token_hex(VALUE_BYTES // 2)
    keys = [f"key:{number}" for number in range(FILL_MEGABYTES * 1_000_000 // VALUE_BYTES)]
    for first in range(0, len(keys), 500):
        server.call("MSET", *(word for key in keys[first : first + 500] for word in (key, value)))
    applications = cluster.start_application()
    counters = Counters(applications)
    for pod in cluster.pods():
        volume, start = cluster.get(f"pvc/data-{pod}")["spec"]["volumeName"], time.monotonic()
        Section("Kubernetes").paste("delete pvc/", {"kvorum-1": pod})
        status = cluster.status(pod)
        counters.report(f"replacing {pod} and its {FILL_MEGABYTES} MB took {time.monotonic() - start:.0f} s")
        assert cluster.get(f"pvc/data-{pod}")["spec"]["volumeName"] != volume
        # The next pod's preStop hook may give this one the time that it still needs, which would hide the fault.
        if lacking := [group["id"] for group in status["groups"] if status["asked"] not in voters(group)]:
            counters.problems.append(f"{pod} was ready before it voted in the groups {lacking}")
            print(f"BAD  {counters.problems[-1]}", flush=True)
    time.sleep(AFTERMATH_SECONDS)
    server = cluster.connect("kvorum-0")
    assert server.call("DBSIZE") == len(keys) + len(applications)
    assert set(server.call("MGET", *keys[::100])) == {value}
    cluster.await_members(3)
    counters.finish(server)
    assert_no_crashes(cluster)
    ok("the counters are exact, and the data has outlived all its volumes")


def assert_no_crashes(cluster: Cluster) -> None:
    for name, pod in cluster.pods("app.kubernetes.io/name").items():
        for container in pod["status"]["containerStatuses"] + pod["status"].get("initContainerStatuses", []):
            assert container["restartCount"] == 0, f"{container['name']} of {name} has restarted"
