"""Machines that boot a clean Debian with a real systemd, each on its own copy of one root file system.

§ A machine has its own namespaces and cgroup. It has no route out, and the kernel's settings are read-only for it.
"""

import os
import subprocess
import time
from pathlib import Path

from checking import run, wait

BOOT = """
mount -t overlay overlay -o "lowerdir=$1,upperdir=changes,workdir=work" root
cd root
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do cp -a "/dev/$device" dev; done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount --lazy mnt
mount --make-rshared /
exec setpriv --bounding-set -sys_module,-sys_time,-sys_rawio,-syslog env -i container=other /lib/systemd/systemd
"""
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND": "noninteractive"}


def own_cgroup():
    """This process's place in the cgroup v2 hierarchy."""
    mount = run("findmnt", "--types", "cgroup2", "--output", "TARGET", "--noheadings", "--first-only").strip()
    return Path(mount, Path("/proc/self/cgroup").read_text().split("0::/")[1].strip())


class Machine:
    def __init__(self, network, name, root_file_system, cgroup):
        space, self.address = network.attach(name)
        place = network.directory / name
        for folder in "changes", "work", "root":
            (place / folder).mkdir(parents=True)
        (cgroup / name).mkdir()
        unshare = "unshare --mount --pid --uts --ipc --cgroup --fork --kill-child".split()
        self.process = subprocess.Popen(
            ["nsenter", f"--net=/run/netns/{space}", *unshare, "sh", "-ec", BOOT, "sh", root_file_system],
            cwd=place,
            stdin=subprocess.DEVNULL,
            preexec_fn=lambda: (cgroup / name / "cgroup.procs").write_text("0"),
        )
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        self.pid = wait("process 1", lambda: children.read_text().strip())
        # § Until then, its root is still that of the caller.
        wait("systemd", lambda: Path(f"/proc/{self.pid}/comm").read_text() == "systemd\n")
        wait("the boot", lambda: self.ask("systemctl is-system-running") in ("running", "degraded"))

    def words(self, script):
        return ["nsenter", "--target", self.pid, "--all", "sh", "-ec", script]

    def run(self, script, **options):
        return run(*self.words(script), env=ENVIRONMENT, **options).strip()

    def ask(self, script):
        """For a command whose exit status is part of its answer."""
        return self.run(f"{script} || true")

    def copy_in(self, file):
        with open(file, "rb") as content:
            self.run(f"cat > /root/{file.name}", stdin=content)
        return f"/root/{file.name}"


def remove_cgroup(cgroup):
    """A cgroup is busy until the kernel has ended its last process."""
    while "populated 1" in (cgroup / "cgroup.events").read_text():
        time.sleep(0.1)
    for folder, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(folder)
