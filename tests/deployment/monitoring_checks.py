"""Checks the board and the alert rules against a Prometheus that scrapes three nodes."""

import contextlib
import json
import math
import random
import re
import threading
import urllib.parse
from pathlib import Path

import redis
from checking import CONF, get, ok, run, wait

RULES = (CONF / "prometheus/alerts.yaml").read_text()


def query(expression):
    expression = expression.replace("$job", "kvorum").replace("$__rate_interval", "1m")
    answer = json.loads(get(f"http://127.0.0.1:9090/api/v1/query?query={urllib.parse.quote(expression)}"))
    return [series for series in answer["data"]["result"] if math.isfinite(float(series["value"][1]))]


def expect(*expressions):
    for expression in expressions:
        wait(expression, query, expression)


def load(node, done):
    """Writes, hits, misses, evictions and an error."""
    while not done.wait(0.2):
        values = {f"key:{random.random()}": "x" * 2000 for _ in range(20)}
        pipeline = node.pipeline(transaction=False)
        for key, value in values.items():
            pipeline.set(key, value)
        with contextlib.suppress(redis.RedisError):
            pipeline.get(key).get("missing").incr(key).execute()


def check_rules():
    cases = Path(__file__).with_name("alert_cases.yaml")
    run("promtool", "check", "config", CONF / "prometheus/prometheus.yaml")
    run("promtool", "test", "rules", cases)
    assert re.findall(r"alert: (\w+)", RULES) == re.findall(r'alertname="(\w+)"', cases.read_text())
    ok("monitoring: promtool accepts the rules, and each alert fires only in its bad case")


def check(board, clients, victim):
    """Of the two `clients`, at least one is at a node that forwards its commands."""
    node = clients[0]
    wait("the limit", node.config_set, "maxmemory", "1mb", "maxmemory-policy", "allkeys-lru")
    done = threading.Event()
    for client in clients:
        threading.Thread(target=load, args=(client, done), daemon=True).start()
    check_rules()

    expect("sum(kvorum_ready) == 3", "min(kvorum_nodes) == 3", "min(kvorum_slots) == 1024")
    expect("max(kvorum_groups_without_leader + kvorum_nodes_unreachable + kvorum_slots_moving) == 0")
    queries = [target["expr"] for panel in board["panels"] for target in panel.get("targets", [])]
    assert queries
    expect(*queries)
    # These nodes run without TLS.
    expect(*set(re.findall(r"kvorum_(?!tls_)\w+", RULES + json.dumps(board))))
    ok(f"monitoring: all {len(queries)} queries of the board return data, and every metric of the rules exists")

    node.execute_command("CLUSTER", "KVORUM", "SET-GROUPS", "2")
    expect("kvorum_moved_bytes_total > 0", "kvorum_moved_keys_total > 0")
    expect("0 < kvorum_slots < 1024")
    ok("monitoring: slot moves show in the metrics")

    wait("the pause", node.execute_command, "CLUSTER", "KVORUM", "PAUSE")
    victim.process.kill()
    expect("kvorum_replication_lag_entries > 10", "kvorum_replicas_stalled > 0")
    expect(*[f'ALERTS{{alertname="Kvorum{name}"}}' for name in ("NodeDown", "NodeUnreachable", "RebalancePaused")])
    ok("monitoring: a killed node shows as lag, and its alerts become pending")
    done.set()
