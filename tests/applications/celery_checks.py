"""Celery with the server as its broker and its result backend: two workers, beat, and a monitor."""

import time
import unittest

from celery import chain, chord, group
from celery.exceptions import ChordError, TaskRevokedError
from celery.result import GroupResult
from celery_app import add, app, clock, divide, flaky, record, report_progress, total
from checking import PATIENCE, main, read, running, until

WORKER = ["celery", "--app", "celery_app", "worker", "--loglevel", "INFO", "--task-events"]
NAMES = ["pool@test", "solo@test"]


def setUpModule():
    unittest.enterModuleContext(running("pool", *WORKER, "--hostname", NAMES[0], "--concurrency", "2", "--beat"))
    unittest.enterModuleContext(running("solo", *WORKER, "--hostname", NAMES[1], "--pool", "solo", "-Q", "other"))
    until(lambda: len(app.control.ping(NAMES, timeout=2)) == 2, "both workers answer")


def command(name, worker, **arguments):
    """Sends a remote control command, which is a broadcast over pub/sub, and returns the worker's reply."""
    replies = app.control.broadcast(name, arguments, [worker], reply=True, timeout=PATIENCE)
    return replies[0][worker]


class Celery(unittest.TestCase):
    def test_a_result_is_kept_until_it_is_forgotten(self):
        result = add.delay(2, 3)
        self.assertEqual(result.get(PATIENCE), 5)
        self.assertEqual(app.AsyncResult(result.id).state, "SUCCESS")
        result.forget()
        self.assertEqual(app.AsyncResult(result.id).state, "PENDING")

    def test_a_large_argument_and_result(self):
        self.assertEqual(add.delay("é" * 200_000, "!").get(PATIENCE), "é" * 200_000 + "!")

    def test_an_exception_reaches_the_caller(self):
        self.assertRaises(ZeroDivisionError, divide.delay(1, 0).get, PATIENCE)

    def test_retries(self):
        self.assertEqual(flaky.delay(2).get(PATIENCE), 2)
        self.assertRaises(OSError, flaky.delay(3).get, PATIENCE)

    def test_a_custom_state(self):
        task = report_progress.delay().id
        until(lambda: app.AsyncResult(task).state == "PROGRESS", "the task reports its progress")
        self.assertEqual(app.AsyncResult(task).info, {"done": 3})

    def test_a_countdown_delays_a_task(self):
        due = time.time() + 1
        self.assertGreaterEqual(clock.apply_async(countdown=1).get(PATIENCE), due - 0.1)

    def test_an_expired_task_does_not_run(self):
        self.assertRaises(TaskRevokedError, add.apply_async((1, 1), expires=-1).get, PATIENCE)

    def test_a_revoked_task_does_not_run(self):
        command("revoke", NAMES[0], task_id="unwanted")
        self.assertRaises(TaskRevokedError, add.apply_async((1, 1), task_id="unwanted").get, PATIENCE)

    def test_a_chain(self):
        self.assertEqual(chain(add.s(1, 2), add.s(3), divide.s(2))().get(PATIENCE), 3)

    def test_a_group_can_be_saved_and_restored(self):
        result = group(add.s(number, number) for number in range(20))()
        result.save()
        self.assertEqual(result.get(PATIENCE), list(range(0, 40, 2)))
        self.assertEqual(GroupResult.restore(result.id, app=app).completed_count(), 20)

    def test_a_chord_gets_all_results(self):
        self.assertEqual(chord(add.s(number, 1) for number in range(30))(total.s()).get(PATIENCE), 465)

    def test_a_chord_fails_with_its_member(self):
        result = chord([divide.s(1, 1), divide.s(1, 0)])(total.s())
        self.assertIsInstance(app.AsyncResult(result.id).get(PATIENCE, propagate=False), ChordError)

    def test_priorities_order_a_queue_that_a_worker_is_then_told_to_consume(self):
        for priority in (9, 0, 6, 3):
            record.apply_async(("ranks", priority), queue="ranked", priority=priority)
        self.assertIn("ok", command("add_consumer", NAMES[1], queue="ranked"))
        until(lambda: len(read("ranks").split()) == 4, "the four tasks have run")
        self.assertEqual(read("ranks").split(), ["0", "3", "6", "9"])

    def test_inspection(self):
        self.assertIn("celery_app.add", command("registered", NAMES[0]))
        self.assertEqual(command("stats", NAMES[0])["pool"]["max-concurrency"], 2)

    def test_beat_sends_a_periodic_task(self):
        until(lambda: read("ticks").split()[:2] == ["tick", "tick"], "the periodic task has run twice")

    def test_a_monitor_gets_the_events_of_a_task(self):
        events: dict[str, dict] = {}

        def on_event(event):
            # Any event shows that the subscription is in place.
            if not events:
                events["sent"] = {"uuid": add.apply_async((20, 22), queue="other").id}
            if event.get("uuid") == events["sent"]["uuid"]:
                events[event["type"]] = event
            receiver.should_stop = "task-succeeded" in events

        with app.connection() as connection:
            receiver = app.events.Receiver(connection, handlers={"*": on_event})
            receiver.capture(limit=1000, timeout=PATIENCE, wakeup=True)
        self.assertEqual(set(events), {"sent", "task-received", "task-started", "task-succeeded"})
        self.assertEqual((events["task-succeeded"]["hostname"], events["task-succeeded"]["result"]), (NAMES[1], "42"))


if __name__ == "__main__":
    main()
