"""The loads of RQ, Dramatiq, Sidekiq and Django Channels for `spread`. Each job or message must arrive exactly once."""

import asyncio
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable

import dramatiq
import redis
import rq
from channels_redis.core import RedisChannelLayer
from checking import PATIENCE, append, read, running, until
from dramatiq.brokers.redis import RedisBroker
from loads import HERE, patient_url, round_numbers

NAME = os.environ["APPLICATION"]
RUNS, WORKER = f"{NAME}.runs", f"{NAME}-worker"
URL = patient_url(0)
# Jobs that were sent and have not run. Beyond this the sender waits.
BACKLOG_MAX = 10

broker = RedisBroker(url=URL)
dramatiq.set_broker(broker)
append_actor = dramatiq.actor(append)


def run_jobs(send: Callable[[int], object], *worker_command: str) -> int:
    """Returns how many jobs it has sent."""
    sent = 0
    with running(WORKER, *worker_command) as worker:

        def backlog() -> int:
            assert worker.poll() is None, "the worker has ended"
            return sent - read(RUNS).count("\n")

        for number in round_numbers():
            until(lambda: backlog() < BACKLOG_MAX, "the worker runs jobs")
            send(number)
            sent += 1
        until(lambda: backlog() <= 0, "every job has run; a lost job is a VIOLATION", backlog)
    errors = re.findall(r"^.*(?:Traceback|Error|ERR|CRITICAL|CROSSSLOT).*", read(f"{WORKER}.log"), re.MULTILINE)
    assert not errors, f"the worker has logged errors: {errors[:5]}"
    return sent


def run_rq() -> int:
    queue = rq.Queue(connection=redis.Redis.from_url(URL))
    sent = run_jobs(lambda number: queue.enqueue(append, RUNS, number), "rq", "worker", "--url", URL)
    assert queue.count == queue.started_job_registry.count == queue.failed_job_registry.count == 0
    return sent


def run_dramatiq() -> int:
    sent = run_jobs(lambda number: append_actor.send(RUNS, number), "dramatiq", "spread_queues", "--processes", "1")
    broker.join("default", timeout=PATIENCE * 1000)
    return sent


def run_sidekiq() -> int:
    program, file = shutil.which("sidekiq"), os.path.join(HERE, "spread_sidekiq.rb")
    assert program, "Sidekiq is not installed"
    with subprocess.Popen(["ruby", file], stdin=subprocess.PIPE, text=True) as client:
        sent = run_jobs(lambda number: print(number, file=client.stdin, flush=True), program, "--require", file)
    assert client.returncode == 0, "Sidekiq's client has failed"
    return sent


async def run_channels() -> int:
    """A layer stands for a server process. Each has a key of its own, so one script writes to several keys."""
    layers = [RedisChannelLayer(hosts=[URL]) for _ in range(3)]
    members = {await layer.new_channel(): layer for layer in layers}
    for channel, layer in members.items():
        await layer.group_add("room", channel)
    for number in round_numbers():
        message = {"type": "chat", "number": number}
        receiving = asyncio.gather(*(layer.receive(channel) for channel, layer in members.items()))
        await layers[0].group_send("room", message)
        received = await asyncio.wait_for(receiving, PATIENCE)
        assert received == [message] * len(members), f"VIOLATION: sent {message}, received {received}"
        append(RUNS, number)
    for channel, layer in members.items():
        await layer.group_discard("room", channel)
        await layer.close_pools()
    return number + 1


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    queues = {"rq": run_rq, "dramatiq": run_dramatiq, "sidekiq": run_sidekiq}
    sent = asyncio.run(run_channels()) if NAME == "channels" else queues[NAME]()
    runs = sorted(map(int, read(RUNS).split()))
    assert runs == list(range(sent)), f"VIOLATION: {sent} were sent, and these arrived: {runs}"
    print(f"{sent} sent, each arrived once")


if __name__ == "__main__":
    main()
