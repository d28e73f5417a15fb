"""Memory cgroups below this process's own. With version 2, KVORUM_TEST_CGROUP must name a delegated directory."""

import os
import re
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from harness.nodes import wait_for


class Cgroup:
    """Closing `stack` removes it, so make it before the servers that run in it."""

    def __init__(self, stack: ExitStack, limit_bytes: int) -> None:
        own = re.search(r"(?m)^\d+:memory:/(.*)", Path("/proc/self/cgroup").read_text())
        if not (parent := os.environ.get("KVORUM_TEST_CGROUP") or (own and f"/sys/fs/cgroup/memory/{own[1]}")):
            sys.exit("bench: needs memory cgroups; name a delegated directory in KVORUM_TEST_CGROUP")
        self.path = Path(tempfile.mkdtemp(prefix="kvorum-bench-", dir=parent))
        stack.callback(self.remove)
        is_version_2 = (self.path / "memory.max").exists()
        (self.path / ("memory.max" if is_version_2 else "memory.limit_in_bytes")).write_text(str(limit_bytes))
        if (swap := self.path / ("memory.swap.max" if is_version_2 else "memory.swappiness")).exists():
            swap.write_text("0")
        # The words that run a program in it.
        self.enter = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.path / "cgroup.procs")]

    def remove(self) -> None:
        wait_for(lambda: not (self.path / "cgroup.procs").read_text(), 10)
        self.path.rmdir()
