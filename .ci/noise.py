"""Tells a failure that a busy machine can explain from all others, by the output of a test with real nodes.

§ A death, a loss, a wrong reply, unequal replicas or a failed assertion in a node is never noise, because a real fault
may show in only one run of four. So every panic in the output must be of a known kind, and the harness must not have
marked a violation.
"""

import re

# `VIOLATION` in tests/harness/host.rs.
VIOLATION = "VIOLATION: "
# A wait of the harness has ended, or a socket's timeout has passed.
TIMEOUT = re.compile(r"\Awithin \d|Os \{ code: \d+, kind: (WouldBlock|TimedOut)")
# The errors that a node sends while it is not the leader, or knows no leader.
ELECTION = r"(MOVED \d+ [\w.:]+|CLUSTERDOWN The cluster is down)"
# `Node` prints this when it is dropped in a failed test, if it is a proxy or in plain mode.
NO_REDIRECTS = " redirects no client\n"
# A thread has passed on the panic of another thread, whose own message decides.
PASSED_ON = re.compile(r"\Aa scoped thread panicked|: Any \{ \.\. \}\Z")


def failures_in(output: str) -> dict[str, str]:
    """The output of each failed test. Empty if the test runner has not ended with its list of failures."""
    listed = re.search(r"^failures:\n((?:    \S+\n)+)\ntest result: FAILED\.[^\n]*\s*\Z", output, re.MULTILINE)
    if not listed:
        return {}
    parts = re.split(r"^---- (\S+) stdout ----\n", output[: listed.start()], flags=re.MULTILINE)
    texts = dict(zip(parts[1::2], parts[2::2], strict=True))
    return {name: texts.get(name, "") for name in listed[1].split()}


def is_noise(text: str) -> bool:
    """Whether the test that printed `text` has only run out of time or met an election."""
    panics = re.findall(r"panicked at [^\n]*\n([^\n]*)(?:\n  left: ([^\n]*)\n right: ([^\n]*))?", text)
    verdicts = [
        has_met_election(got, expected, text) if got else bool(TIMEOUT.search(message))
        for message, got, expected in panics
        if not PASSED_ON.search(message)
    ]
    return bool(verdicts) and all(verdicts) and VIOLATION not in text


def has_met_election(got: str, expected: str, text: str) -> bool:
    """Whether a comparison has failed only because such an error has taken the place of another kind of reply."""
    error = re.fullmatch(rf'(?:Error\()?"{ELECTION}"\)?', got)
    is_leak = error is not None and error[1].startswith("MOVED") and NO_REDIRECTS in text
    return error is not None and not is_leak and not re.search(ELECTION, expected)
