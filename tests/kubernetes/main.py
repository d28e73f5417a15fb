"""Runs each scenario on a new Kubernetes of one machine, in namespaces that have no route out.

Exits with 1 if a scenario fails, and with 2 if this machine cannot run them. `run` installs the programs first.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

import control_plane
import features
import images
import isolation
import manual
import memory
import platforms
import proxies
import regions
import restarts
from installation import Cluster
from programs import ROOT, run

SCENARIOS: dict[str, Callable[[Cluster], None]] = {
    "upgrades": restarts.check_upgrades,
    "replacement": restarts.check_replacement,
    "manual-helm": manual.check_helm,
    "manual-manifests": manual.check_manifests,
    "features": features.check_all_features,
    "cache": features.check_growing_cache,
    "full-on-disk": partial(memory.check_full_cache, "disk"),
    "full-in-memory": partial(memory.check_full_cache, "memory"),
    "assigned-user": platforms.check_assigned_user,
    "authorities": platforms.check_authorities,
    "ipv6": platforms.check_ipv6,
    "regions": regions.check_pair,
    "proxies": proxies.check_daemon_set,
}
SCENARIO_SECONDS_MAX = 1200


def parse_scenarios(text: str) -> list[str]:
    if unknown := set(text.split(",")) - SCENARIOS.keys():
        raise argparse.ArgumentTypeError(f"no scenario is named {', '.join(unknown)}")
    return text.split(",")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/kubernetes/run", description=__doc__)
    parser.add_argument("--kvorum", type=Path, required=True, metavar="BINARY", help="a release build")
    names = f"of {', '.join(SCENARIOS)}; default: all"
    parser.add_argument("--only", type=parse_scenarios, default=list(SCENARIOS), metavar="SCENARIO,...", help=names)
    parser.add_argument("--logs", type=Path, metavar="DIR", help="keep the logs of pods and of Kubernetes here")
    parser.add_argument("--check-only", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--programs", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.kvorum.is_file():
        parser.error(f"{options.kvorum} is not a file")
    return options


def run_inside(name: str, state: Path, programs: Path) -> int:
    isolation.enter(state)
    cluster = Cluster(state, control_plane.IPV6 if name == "ipv6" else control_plane.IPV4)
    control_plane.start(cluster.network, programs, images.folder(state.parent))
    try:
        SCENARIOS[name](cluster)
    except Exception:
        traceback.print_exc()
        cluster.describe()
        return 1
    return 0


def passes(name: str, scratch: Path, options: argparse.Namespace) -> bool:
    state, programs = scratch / name, options.programs.resolve()
    state.mkdir()
    folders = [programs / "bin", programs / "debian/usr/bin", programs / "debian/usr/sbin"]
    # Nothing else is inherited, so that no kubeconfig, proxy or KVORUM_ variable of the caller has an effect.
    environment = {
        "PATH": ":".join([*map(str, folders), "/usr/sbin:/usr/bin:/sbin:/bin"]),
        "HOME": str(state),
        "KUBECONFIG": str(state / "kubeconfig"),
    }
    flags = ["--kvorum", options.kvorum.resolve(), "--only", name, "--programs", programs, "--inside", state]
    command = [sys.executable, "-u", "-B", str(Path(__file__).resolve()), *map(str, flags)]
    print(f"-- {name}", flush=True)
    start = time.monotonic()
    try:
        passed = isolation.run_isolated(command, environment, state, SCENARIO_SECONDS_MAX)
    finally:
        if options.logs and (state / "log").exists():
            logs = options.logs / name
            shutil.copytree(state / "log", logs, ignore=shutil.ignore_patterns("containers"), dirs_exist_ok=True)
        shutil.rmtree(state)
    print(f"-- {name} {'passed' if passed else 'FAILED'} after {time.monotonic() - start:.0f} s", flush=True)
    return passed


def main() -> int:
    options = parse_options()
    if options.inside:
        return run_inside(options.only[0], options.inside, options.programs)
    paths = [ROOT, Path(tempfile.gettempdir()), Path(sys.prefix), options.kvorum, options.programs or ROOT]
    if lacks := isolation.unmet_requirements(paths):
        print(f"nothing was checked; a Kubernetes on this machine needs {'; '.join(lacks)}", file=sys.stderr)
        return 2
    if options.check_only:
        return 0
    # As exceptions, so that the cleanup runs.
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, signal.default_int_handler)
    os.umask(0o022)
    print(run(options.kvorum.resolve(), "--version").strip(), flush=True)
    with tempfile.TemporaryDirectory(prefix="kvorum-kubernetes-") as scratch:
        images.build(Path(scratch), options.kvorum)
        failed = [name for name in options.only if not passes(name, Path(scratch), options)]
    if failed:
        print(f"FAILED: {','.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
