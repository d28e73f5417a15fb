"""Transactions, scripts, pub/sub, notifications, client-side caching and replica reads with redis-py's RedisCluster.

Usage: redis_py_features.py PROTOCOL PORT...   failover.py describes its input and output.
"""

import random
import sys
import time
import uuid
from contextlib import ExitStack, closing

from failover import TAG
from redis.backoff import NoBackoff
from redis.cache import CacheConfig, DefaultCache
from redis.cluster import ClusterNode, LoadBalancingStrategy, RedisCluster
from redis.exceptions import NoScriptError, ResponseError, WatchError
from redis.retry import Retry
from stages import NotYet, Worker, eventually, serve, wait_until

PROTOCOL, *PORTS = map(int, sys.argv[1:])
NAME = f"py{PROTOCOL}"
PREFIX = f"{TAG}{NAME}:"
ACCOUNTS = [f"{PREFIX}account:{number}" for number in range(4)]
COUNTER = f"{PREFIX}transfers"
TOTAL = 400
# A message that has not come by then counts as lost, which pub/sub allows, and the attempt is repeated.
MESSAGE_SECONDS = 3
# After so many attempts of one WATCH the other writers pause, or on a slow machine it would never succeed.
ATTEMPTS_MAX = 3

TRANSFER = """
redis.call('SET', KEYS[1], redis.call('GET', KEYS[1]) - ARGV[1])
redis.call('SET', KEYS[2], redis.call('GET', KEYS[2]) + ARGV[1])
return redis.call('INCR', KEYS[3])
"""
LIBRARY = f"""#!lua name={NAME}
redis.register_function('{NAME}_transfer', function(KEYS, ARGV) {TRANSFER} end)
redis.register_function{{function_name = '{NAME}_sum', flags = {{'no-writes'}}, callback = function(keys)
    local sum = 0
    for _, key in ipairs(keys) do sum = sum + redis.call('GET', key) end
    return sum
end}}
"""


def connect(protocol=PROTOCOL, **options):
    nodes = [ClusterNode("127.0.0.1", port) for port in PORTS]
    return RedisCluster(startup_nodes=nodes, protocol=protocol, decode_responses=True, **options)


def leader(client):
    client.exists(TAG)  # Follows MOVED, and so corrects the client's map.
    return client.get_node_from_key(TAG)


def receive(get_message):
    """The next message's type and content."""
    deadline = time.monotonic() + MESSAGE_SECONDS
    while (message := get_message(timeout=0.1)) is None:
        if time.monotonic() > deadline:
            raise NotYet("no message")
        time.sleep(0.01)
    return message["type"], message["data"]


class Bank:
    """Transfers by WATCH, by script and by function. Each also raises one counter and returns the counter's value."""

    def __init__(self, client):
        self.client, self.attempts = client, 0
        client.mset({COUNTER: 0, **dict.fromkeys(ACCOUNTS, TOTAL // len(ACCOUNTS))})
        client.function_load(LIBRARY)
        # By default redis-py sends a request again after a lost connection, and a transaction then without its WATCH.
        self.watcher, scripter, self.caller = (connect(retry=Retry(NoBackoff(), 0)) for _ in range(3))
        self.script = scripter.register_script(TRANSFER)
        self.writers = [Worker(step) for step in (self.by_watch, self.by_script, self.by_function)]
        self.workers = [*self.writers, Worker(self.audit)]

    def by_watch(self):
        source, target = random.sample(ACCOUNTS, 2)

        def transfer(pipe):
            self.attempts += 1
            source_balance, target_balance, count = (int(pipe.get(key)) for key in (source, target, COUNTER))
            pipe.multi()
            pipe.set(source, source_balance - 7)
            pipe.set(target, target_balance + 7)
            pipe.set(COUNTER, count + 1)
            return count + 1

        self.attempts = 0
        # redis-py's transactions keep trying a dead node. Only a plain command makes it fetch a new map.
        leader(self.watcher)
        return self.watcher.transaction(transfer, source, target, COUNTER, value_from_callable=True)

    def by_script(self):
        if self.attempts >= ATTEMPTS_MAX:
            return None
        return self.script(keys=[*random.sample(ACCOUNTS, 2), COUNTER], args=[3])

    def by_function(self):
        if self.attempts >= ATTEMPTS_MAX:
            return None
        # redis-py asks its default node for the keys of an FCALL, and replaces that node only when it retries.
        self.caller.set_default_node(leader(self.caller))
        return self.caller.fcall(f"{NAME}_transfer", 3, *random.sample(ACCOUNTS, 2), COUNTER, 5)

    def audit(self):
        sums = [sum(map(int, self.client.mget(ACCOUNTS)))]
        with self.client.pipeline(transaction=True) as pipe:
            for account in ACCOUNTS:
                pipe.get(account)
            sums.append(sum(map(int, pipe.execute())))
        sums.append(self.client.fcall_ro(f"{NAME}_sum", len(ACCOUNTS), *ACCOUNTS))
        assert sums == [TOTAL] * 3, f"VIOLATION: the accounts hold {sums}"
        return TOTAL

    def close(self):
        for worker in self.workers:
            worker.stop()
        eventually(self.audit)
        counts = [count for worker in self.writers for count in worker.results]
        unknown, stored = sum(worker.outages for worker in self.writers), int(eventually(self.client.get, COUNTER))
        assert len(set(counts)) == len(counts), f"VIOLATION: two transfers got the same count: {sorted(counts)}"
        is_right = max(counts) <= stored <= len(counts) + unknown
        assert is_right, f"VIOLATION: {stored} stored, {len(counts)} acknowledged up to {max(counts)}, {unknown} failed"


class Cache:
    """A client that answers GET from its own memory until the server invalidates the key."""

    KEY = f"{PREFIX}cached"

    def __init__(self, writer):
        self.writer, self.entries = writer, DefaultCache(CacheConfig())
        # If a cacheable read gets an error, such as MOVED, redis-py 7.4 does not send the next such read but waits for
        # its reply, with Redis too. A timeout ends the wait and empties the cache.
        self.reader = connect(protocol=3, cache=self.entries, socket_timeout=2)

    def read(self):
        return eventually(self.reader.get, self.KEY)

    def check(self, stage):
        for value in (f"{stage} 1", f"{stage} 2"):
            eventually(self.writer.set, self.KEY, value)
            if value == "down 1":
                # An invalidation may trail a write's reply, but the killed node's connection closed long before.
                assert (found := self.read()) == value, f"VIOLATION: {found!r} is cached after the failover"
            wait_until(lambda value=value: self.read() == value, f"VIOLATION: the cache never gives {value!r}")
            wait_until(lambda: self.read() and self.entries.size == 1, "nothing is cached")


def check_watch(client):
    key = f"{PREFIX}watched"
    with client.pipeline(transaction=True) as pipe:
        pipe.watch(key)
        client.set(key, "theirs")
        pipe.multi()
        pipe.set(key, "ours")
        try:
            pipe.execute()
        except WatchError:
            pass
    assert client.get(key) == "theirs", "EXEC ran although a watched key had changed"


def check_errors_in_exec(client):
    key = f"{PREFIX}text"
    with client.pipeline(transaction=True) as pipe:
        first, error, last = pipe.set(key, "a").incr(key).append(key, "b").execute(raise_on_error=False)
    assert (first, type(error), last) == ("OK", ResponseError, 2), (first, error, last)


def check_new_script(client):
    """`register_script` answers NOSCRIPT with SCRIPT LOAD on every primary, so none of those may be dead."""
    word = uuid.uuid4().hex
    script = client.register_script(f"return {{KEYS[1], cjson.decode(ARGV[1]).n, '{word}'}}")
    try:
        client.evalsha(script.sha, 1, TAG, "{}")
        raise AssertionError("a script ran that was never loaded")
    except NoScriptError:
        assert script(keys=[TAG], args=['{"n": 7}']) == [TAG, 7, word]


def check_channels(client):
    """Every node's subscribers get what is published on any node."""
    channel, nodes = f"{NAME}:{uuid.uuid4().hex}", client.get_primaries()
    with ExitStack() as stack:
        subscribers = [stack.enter_context(closing(client.pubsub(node=node))) for node in nodes]
        for subscriber in subscribers:
            subscriber.subscribe(channel)
            subscriber.psubscribe(f"{channel}*")
            assert [receive(subscriber.get_message) for _ in range(2)] == [("subscribe", 1), ("psubscribe", 2)]
        for node in nodes:
            client.publish(channel, node.name, target_nodes=node)
            for subscriber in subscribers:
                found = [receive(subscriber.get_message) for _ in range(2)]
                assert found == [("message", node.name), ("pmessage", node.name)], found


def check_shard_channel(client):
    """Returns the subscriber, which is still subscribed."""
    leader(client)
    channel, subscriber = f"{PREFIX}{uuid.uuid4().hex}", client.pubsub()
    subscriber.ssubscribe(channel)
    assert receive(subscriber.get_sharded_message) == ("ssubscribe", 1)
    client.spublish(channel, "first")
    client.eval("redis.call('SPUBLISH', KEYS[1], 'second')", 1, channel)
    for text in ("first", "second"):
        found = receive(subscriber.get_sharded_message)
        if found[0] == "sunsubscribe":
            raise NotYet("the leader changed")
        assert found == ("smessage", text), found
    return channel, subscriber


def check_shard_subscriber_is_told(client, channel, subscriber):
    """A subscriber of a former leader must not wait in silence."""
    client.spublish(channel, "later")
    assert (found := receive(subscriber.get_sharded_message)) in [("smessage", "later"), ("sunsubscribe", 0)], found


def check_notifications(client):
    key = f"{PREFIX}{uuid.uuid4().hex}"
    with closing(client.pubsub(node=leader(client))) as subscriber:
        subscriber.subscribe(f"__keyspace@0__:{key}")
        assert receive(subscriber.get_message) == ("subscribe", 1)
        client.eval("redis.call('HSET', KEYS[1], 'a', 1) redis.call('PEXPIRE', KEYS[1], 50)", 1, key)
        events = [receive(subscriber.get_message)[1] for _ in range(3)]
    assert events == ["hset", "expire", "expired"], events


def check_replica_reads(client: RedisCluster) -> None:
    """A client that is set to read from replicas finds them, and sees each acknowledged write there."""
    key = f"{PREFIX}replica:{uuid.uuid4()}"
    with closing(connect(load_balancing_strategy=LoadBalancingStrategy.ROUND_ROBIN_REPLICAS)) as reader:
        for _ in range(10):
            written = client.incr(key)
            assert int(reader.get(key)) == written
        followers = reader.nodes_manager.slots_cache[reader.keyslot(key)][1:]
        if not any(reader.get_redis_connection(node).info("stats")["replica_reads"] for node in followers):
            raise NotYet("no follower has answered")


class Checks:
    def __init__(self):
        self.client = connect()
        self.client.config_set("notify-keyspace-events", "KA")  # Sent to one node; it holds for all.
        self.bank, self.cache, self.shard_subscription = Bank(connect()), Cache(self.client), None

    def run_stage(self, stage):
        self.cache.check(stage)
        for check in (check_watch, check_errors_in_exec, check_new_script, check_channels, check_notifications):
            eventually(check, self.client)
        eventually(check_replica_reads, self.client)
        if stage == "back":
            eventually(check_shard_subscriber_is_told, self.client, *self.shard_subscription)
        self.shard_subscription = eventually(check_shard_channel, self.client)
        for worker in self.bank.workers:
            worker.wait_for_more()
        if stage == "back":
            self.bank.close()
        return f"{sum(len(worker.results) for worker in self.bank.writers)} transfers"


if __name__ == "__main__":
    serve(Checks().run_stage)
