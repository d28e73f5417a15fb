"""Waits for the link of a standby, and compares the standby with its source."""

import json
import time
from collections.abc import Iterable

from harness.client import LOOPBACK, ask, cli
from harness.nodes import Node, wait_for, wait_on

CATCH_UP_SECONDS_MAX = 600


def url_of(ports: Iterable[int]) -> str:
    return "redis://" + ",".join(f"{LOOPBACK}:{port}" for port in ports)


def lag_seconds(standby: Node) -> float:
    """As the standby reports it. Infinite unless it is connected and has a whole copy."""
    link = (json.loads(ask(standby.port, "CLUSTER KVORUM STATUS")).get("pair") or {}).get("link")
    return float(link["lag_ms"] / 1000 if link and link["state"] == "connected" and link["is_whole"] else "inf")


def catch_up(standby: Node) -> None:
    """Waits until the standby has all writes that its source has acknowledged by now."""
    began = time.monotonic()
    wait_on([standby], lambda: time.monotonic() - began > lag_seconds(standby), "catch up", CATCH_UP_SECONDS_MAX)


def becomes_equal(standby: Node, source: Node) -> bool:
    """Both must have the same slots in each group, because a digest depends on each key's group."""
    return wait_for(lambda: cli(standby.port, "debug", "digest") == cli(source.port, "debug", "digest"), 30)
