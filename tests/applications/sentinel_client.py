"""redis-py's Sentinel client writes through a kill of the node that it was sent to."""

import itertools
import select
import sys

import redis
from checking import SENTINEL_PASSWORD, SENTINELS, until

WRITES = 100

sentinel = redis.Sentinel(SENTINELS, min_other_sentinels=2, sentinel_kwargs={"password": SENTINEL_PASSWORD})
client = sentinel.master_for("mymaster")
numbers, acknowledged = itertools.count(), set()


def write():
    number = next(numbers)
    client.sadd("written", number)
    acknowledged.add(number)


def try_write():
    try:
        write()
        return True
    except redis.RedisError as error:
        print(repr(error), file=sys.stderr)
        return False


def write_at_one_node():
    for _ in range(WRITES):
        write()
    return client.info("server")["tcp_port"]


first = write_at_one_node()
print("kill the leader", flush=True)
while not select.select([sys.stdin], [], [], 0)[0]:
    try_write()
until(try_write, "a write succeeds again")
second = write_at_one_node()
lost = acknowledged - set(map(int, sentinel.slave_for("mymaster").smembers("written")))
print(f"moved from port {first} to {second}, {len(acknowledged)} of {next(numbers)} writes acknowledged")
assert first != second, "the client's node was not killed"
assert not lost, f"VIOLATION: acknowledged writes are missing: {sorted(lost)}"
