"""Three serial writes under redis-py's Lock, which polls with SET NX and releases with a script."""

import random

from applications.forked_clients import Request, run_clients
from applications.measuring import PATIENCE_SECONDS, Outcome, Run, expect

CONTENDERS = 8
LOCKS = 2
# The library's default of 100 ms would measure only sleep.
POLL_SECONDS = 0.001


def measure(run: Run) -> Outcome:
    """A request takes a lock and raises its counter with GET and SET, so two holders at once would lose a count."""
    counters = [f"{run.prefix}:counter:{number}" for number in range(LOCKS)]

    def prepare() -> Request:
        client = run.address.connect()
        locks = {name: client.lock(f"{name}:lock", timeout=PATIENCE_SECONDS, sleep=POLL_SECONDS) for name in counters}

        def request() -> None:
            counter = random.choice(counters)
            with locks[counter]:
                client.set(counter, int(client.get(counter) or 0) + 1)

        return request

    outcome = run_clients(run, CONTENDERS, prepare)
    with run.address.connect() as client:
        total = sum(int(count or 0) for count in client.mget(counters))
        expect(total, outcome.requests + CONTENDERS, "the sum of the counters")
        expect(client.exists(*(f"{name}:lock" for name in counters)), 0, "locks still held")
    return outcome
