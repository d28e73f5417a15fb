"""redis-py's load for proxy_faults.py. Each loop has its own key and connection, so it knows every reply in advance."""

import itertools
import os
import sys
import threading
import traceback

import redis
from checking import PATIENCE, append, url

BATCH = 5
SCRIPT = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[1])}"
QUEUE, END = "redis-py.queue", 0
stopping = threading.Event()
# Keeps the queue short, so that BLPOP often has to wait.
queue_room = threading.Semaphore(2)
totals = {}


def expect(actual, expected, what):
    assert actual == expected, f"VIOLATION: {what}: got {actual}, expected {expected}"


def batch(pipeline, key):
    """The reads between the writes must be answered in their places."""
    for _ in range(BATCH):
        pipeline.incr(key).get(key)
    replies = pipeline.execute()
    expect(list(map(int, replies[1::2])), replies[::2], f"the reads of {key}")
    return replies[::2]


def counting(increment):
    def loop(client, key):
        total = 0
        while not stopping.is_set():
            for reply in increment(client, key):
                total += 1
                expect(reply, total, key)
            yield total
        expect(int(client.get(key)), total, key)

    return loop


def push(client, _):
    for number in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count(1)):
        queue_room.acquire()
        client.rpush(QUEUE, number)
        yield number
    client.rpush(QUEUE, END)


def pop(client, _):
    for number, element in enumerate(iter(lambda: int(client.blpop(QUEUE)[1]), END), 1):
        expect(element, number, "BLPOP")
        queue_room.release()
        yield number
    expect(client.llen(QUEUE), 0, "the length of the queue")


COUNTERS = {
    "single": counting(lambda client, key: [client.incr(key)]),
    "pipeline": counting(lambda client, key: batch(client.pipeline(transaction=False), key)),
    "multi": counting(lambda client, key: batch(client.pipeline(), key)),
    "script": counting(lambda client, key: client.register_script(SCRIPT)([key])),
}


def run(name, loop):
    try:
        client, key = redis.Redis.from_url(url(1), socket_timeout=PATIENCE), f"redis-py.{name}"
        # redis-py can reconnect without raising an error, but the new connection has another id.
        first_id = client.client_id()
        for total in loop(client, key):
            assert client.client_id() == first_id, f"{key} has reconnected"
            totals[name] = total
            append(key, total)
    except Exception:
        traceback.print_exc()
        os._exit(1)


def main():
    threads = [threading.Thread(target=run, args=loop) for loop in (COUNTERS | {"push": push, "pop": pop}).items()]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    stopping.set()
    for thread in threads:
        thread.join()
    expect(totals["pop"], totals["push"], "the number of pops")
    print(f"{sum(totals[name] for name in COUNTERS)} increments, {totals['pop']} pops")


if __name__ == "__main__":
    main()
