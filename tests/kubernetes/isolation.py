"""Confines a Kubernetes, which expects to own its machine, to namespaces and cgroups of its own.

§ It gets no route out, sees no other cgroup, changes no kernel setting outside its network namespace, and writes only
to its state directory. When its process 1 ends, the kernel removes every process, mount and interface.
"""

import contextlib
import os
import subprocess
import sys
import time
from pathlib import Path

from programs import ProgramError, run

CGROUPS = Path("/sys/fs/cgroup")
CONTROLLERS = {"cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids"}
MEMORY_LIMIT = "6G"
UNSHARE = "unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc".split()
# Directories that Kubernetes writes to whatever its settings say, and their replacements in the state directory.
REPLACED = {"/run": "run", "/var/lib": "lib", "/var/log": "log"}
# The kubelet exits unless it finds these values or can set them, so it is shown read-only files that hold them.
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}


def unmet_requirements(paths: list[Path]) -> list[str]:
    """What this machine lacks. `paths` must stay visible inside."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return ["root on Linux"]
    lacks = []
    if missing := CONTROLLERS - {name for hierarchy in present_cgroups() for name in hierarchy.split(",")}:
        lacks.append(f"cgroup v1 with the controllers {', '.join(sorted(missing))}")
    elif not all(os.access(cgroup, os.W_OK) for cgroup in present_cgroups().values()):
        lacks.append(f"the right to write to {CGROUPS}")
    if "overlay" not in Path("/proc/filesystems").read_text():
        lacks.append("the kernel module overlay")
    try:
        run(*UNSHARE, "test", "-e", "/proc/sys/net/bridge/bridge-nf-call-iptables")
    except (OSError, ProgramError):
        lacks.append("`unshare` with the right to make namespaces, and the kernel module br_netfilter")
    hidden = [path for path in paths if any(path.resolve().is_relative_to(folder) for folder in REPLACED)]
    return lacks + [f"{path} to be outside {', '.join(REPLACED)}" for path in hidden]


def run_isolated(command: list[str], environment: dict[str, str], state: Path, seconds_max: int) -> bool:
    """Runs `command`, which must call `enter`, as process 1 of new namespaces. True if it succeeds in time."""
    with contextlib.ExitStack() as cleanup:
        cgroups = []
        for hierarchy, parent in present_cgroups().items():
            # Below the present cgroup, so that the caller's limits still hold.
            cgroup = parent / f"kvorum-kubernetes-{os.getpid()}"
            cgroup.mkdir()
            cleanup.callback(remove_cgroup, cgroup)
            cgroups.append(cgroup)
            if "cpuset" in hierarchy.split(","):
                for name in "cpuset.cpus", "cpuset.mems":
                    (cgroup / name).write_text((parent / name).read_text())
            if "memory" in hierarchy.split(","):
                (cgroup / "memory.limit_in_bytes").write_text(MEMORY_LIMIT)
            (state / "cgroups").mkdir(exist_ok=True)
            (state / "cgroups" / hierarchy).symlink_to(cgroup)

        def join_cgroups() -> None:
            for cgroup in cgroups:
                (cgroup / "cgroup.procs").write_text(str(os.getpid()))

        # If this process is killed, so is `unshare`, and then its child.
        words = ["setpriv", "--pdeathsig", "KILL", *UNSHARE, *command]
        process = subprocess.Popen(words, env=environment, cwd=state, preexec_fn=join_cgroups, start_new_session=True)
        cleanup.callback(process.wait)
        cleanup.callback(process.kill)
        try:
            return process.wait(seconds_max) == 0
        except subprocess.TimeoutExpired:
            print(f"no end after {seconds_max} s", file=sys.stderr)
            return False


def enter(state: Path) -> None:
    """Sets up the mounts. Returns in a child, while process 1 stays behind to reap orphans."""
    if os.getpid() != 1:
        sys.exit("--inside is for the test's own namespaces")
    run("hostname", "machine")
    view = state / "cgroup-view"
    view.mkdir()
    run("mount", "-t", "tmpfs", "tmpfs", view)
    for link in (state / "cgroups").iterdir():
        (view / link.name).mkdir()
        run("mount", "--bind", link.readlink(), view / link.name)
    run("umount", "--recursive", CGROUPS)
    run("mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    run("mount", "--move", view, CGROUPS)

    for path in "/proc/sys", "/proc/sys/net":
        run("mount", "--bind", path, path)
    run("mount", "-o", "remount,bind,ro", "/proc/sys")
    if any(os.access(f"/proc/sys/{name}", os.W_OK) for name in KUBELET_SYSCTLS):
        sys.exit("the kernel's settings are still writable")
    for name, value in KUBELET_SYSCTLS.items():
        substitute = state / name.replace("/", ".")
        substitute.write_text(f"{value}\n")
        run("mount", "--bind", "-o", "ro", substitute, f"/proc/sys/{name}")
    run("mount", "--bind", "/dev/null", "/dev/kmsg")
    for target, name in REPLACED.items():
        (state / name).mkdir()
        run("mount", "--bind", state / name, target)
    # The kubelet needs this. `unshare` has made all mounts private, so none is shared with the machine.
    run("mount", "--make-rshared", "/")

    if child := os.fork():
        while (ended := os.wait())[0] != child:
            pass
        os._exit(0 if ended[1] == 0 else 1)


def present_cgroups() -> dict[str, Path]:
    """This process's cgroup in each v1 hierarchy that Kubernetes uses."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {names: CGROUPS / names / path[1:] for _, names, path in rows if CONTROLLERS & set(names.split(","))}


def remove_cgroup(cgroup: Path) -> None:
    """A cgroup is busy until the kernel has ended its last process."""
    deadline = time.monotonic() + 60
    while cgroup.exists():
        try:
            for folder, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(folder)
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)
