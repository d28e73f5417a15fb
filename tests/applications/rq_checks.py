"""RQ with two workers and its scheduler. A worker with one queue pops with BLMOVE, one with several with BLPOP."""

import subprocess
import sys
import time
import unittest
from datetime import timedelta

import rq_jobs as jobs
from checking import PATIENCE, main, read, running, until, url
from redis import Redis
from rq import Callback, Queue, Repeat, Retry, Worker
from rq.command import send_shutdown_command, send_stop_job_command
from rq.exceptions import DuplicateJobError
from rq.group import Group
from rq.job import JobStatus
from rq.rate_limit import RateLimit

URL = url(5)
redis = Redis.from_url(URL)
queue = Queue(connection=redis)


def setUpModule():
    worker = ["rq", "worker", "--url", URL]
    unittest.enterModuleContext(running("one", *worker, "--name", "one", "--with-scheduler", "default"))
    unittest.enterModuleContext(running("two", *worker, "--name", "two", "high", "default"))
    until(lambda: Worker.count(connection=redis) == 2, "both workers are registered")


def reach(job, status):
    until(lambda: job.get_status() == status, f"{job.description} is {status}")


def value_of(job):
    reach(job, JobStatus.FINISHED)
    return job.return_value(refresh=True)


class RQ(unittest.TestCase):
    def test_a_caller_can_block_for_a_result(self):
        job = queue.enqueue(jobs.add, 2, 3)
        self.assertEqual(until(lambda: job.latest_result(timeout=1), "there is a result").return_value, 5)
        self.assertIn(job.id, queue.finished_job_registry)

    def test_a_failed_job_can_be_requeued(self):
        job = queue.enqueue(jobs.flaky, "requeued", 1)
        until(lambda: job.id in queue.failed_job_registry, "the job has failed")
        self.assertIn("not yet", until(job.latest_result, "there is a result").exc_string)
        queue.failed_job_registry.requeue(job.id)
        self.assertEqual(value_of(job), 2)

    def test_retries_at_once_and_after_an_interval(self):
        self.assertEqual(value_of(queue.enqueue(jobs.flaky, "retried", 2, retry=Retry(2, [0, 1]))), 3)

    def test_a_scheduled_job_waits(self):
        # RQ schedules in whole seconds.
        due = int(time.time()) + 2
        self.assertGreaterEqual(value_of(queue.enqueue_in(timedelta(seconds=2), jobs.clock)), due)

    def test_a_scheduled_job_can_be_cancelled(self):
        job = queue.enqueue_in(timedelta(hours=1), jobs.clock)
        self.assertIn(job.id, queue.scheduled_job_registry)
        job.cancel()
        self.assertNotIn(job.id, queue.scheduled_job_registry)
        self.assertIn(job.id, queue.canceled_job_registry)

    def test_a_job_repeats(self):
        queue.enqueue(jobs.record, "repeats", "again", repeat=Repeat(times=2))
        until(lambda: read("repeats").split() == ["again"] * 3, "the job has run three times")

    def test_a_job_waits_for_its_dependencies(self):
        parts = [queue.enqueue(jobs.add, number, 1) for number in range(4)]
        self.assertEqual(value_of(queue.enqueue(jobs.total_of_dependencies, depends_on=parts)), 10)

    def test_a_group_is_enqueued_at_once(self):
        group = Group.create(connection=redis)
        members = group.enqueue_many(queue, [Queue.prepare_data(jobs.add, (number, 1)) for number in range(10)])
        self.assertEqual([value_of(job) for job in members], list(range(1, 11)))
        self.assertEqual(len(Group.fetch(group.name, redis).get_jobs()), 10)

    def test_a_callback_gets_the_result(self):
        Queue("high", connection=redis).enqueue(jobs.add, 20, 22, on_success=Callback(jobs.on_success))
        until(lambda: read("callbacks") == "42\n", "the callback has run")

    def test_a_running_job_reports_and_can_be_stopped(self):
        job = queue.enqueue(jobs.report_and_hang, job_timeout=3600)
        until(lambda: job.get_meta() == {"progress": 50}, "the job reports its progress")
        self.assertIn(job.id, queue.started_job_registry)
        send_stop_job_command(redis, job.id)
        reach(job, JobStatus.STOPPED)

    def test_a_unique_job_is_enqueued_once(self):
        idle = Queue("idle", connection=redis)
        idle.enqueue(jobs.clock, job_id="only", unique=True)
        self.assertRaises(DuplicateJobError, idle.enqueue, jobs.clock, job_id="only", unique=True)
        self.assertEqual(idle.job_ids, ["only"])
        idle.empty()
        self.assertEqual((idle.count, idle.fetch_job("only")), (0, None))

    def test_jobs_under_a_rate_limit_all_run(self):
        limited = [queue.enqueue(jobs.add, number, 0, rate_limit=RateLimit("one", 1)) for number in range(3)]
        self.assertEqual([value_of(job) for job in limited], [0, 1, 2])

    def test_a_worker_keeps_the_order_and_obeys_a_shutdown(self):
        ordered = Queue("ordered", connection=redis)
        for value in ("b", "c", "a"):
            last = ordered.enqueue(jobs.record, "order", value, at_front=value == "a")
        with running("three", "rq", "worker", "--url", URL, "--name", "three", "ordered") as worker:
            reach(last, JobStatus.FINISHED)
            until(lambda: read("order").split() == ["a", "b", "c"], "the jobs have run in order")
            send_shutdown_command(redis, "three")
            self.assertEqual(worker.wait(PATIENCE), 0)

    def test_rq_info_lists_the_workers(self):
        command = [sys.executable, "-m", "rq.cli", "info", "--url", URL, "--only-workers", "--raw"]
        lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
        self.assertLessEqual({"one", "two"}, {word for line in lines for word in line.split()})


if __name__ == "__main__":
    main()
