"""The Celery application of the failover check, with the settings that docs/use/applications.md advises."""

import time

from celery import Celery
from checking import SENTINEL_PASSWORD, SENTINELS, append, url

app = Celery("celery_failover_app", broker=";".join(f"sentinel://{host}:{port}" for host, port in SENTINELS) or url(0))
app.conf.task_acks_late = True
app.conf.broker_channel_error_retry = True
# A task that a worker had recorded but not finished when its connection broke returns to the queue after the visibility
# timeout. The default is an hour, checked every 100 seconds.
app.conf.broker_transport_options = {
    "visibility_timeout": 5,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
}
if SENTINELS:
    app.conf.broker_transport_options.update(master_name="mymaster", sentinel_kwargs={"password": SENTINEL_PASSWORD})


@app.task
def record(number):
    # So that the kill meets a backlog, and tasks that are running.
    time.sleep(0.02)
    append("runs", number)
