"""The table of loads."""

from typing import NamedTuple

from applications import benchmark_loads, celery_load, django_load, lock_load, steady_loads
from applications.measuring import Load
from applications.node_loads import NodeLoad


class Entry(NamedTuple):
    title: str
    measure: Load
    # Roughly what a run takes beyond --seconds, for the estimate of the total time.
    overhead_seconds: float


USUAL_LOADS = {
    "web": Entry("Web application", NodeLoad("web"), 0.2),
    "bullmq-add": Entry("BullMQ adds jobs", NodeLoad("bullmq-add"), 0.3),
    "bullmq-run": Entry("BullMQ adds and runs jobs", NodeLoad("bullmq-run"), 0.5),
    "celery": Entry("Celery", celery_load.measure, 0.7),
    "django": Entry("Django", django_load.measure, 0.3),
    "locks": Entry("Serial writes under a lock", lock_load.measure, 0.2),
    "queue": Entry("LPUSH and BRPOP", NodeLoad("queue"), 0.2),
    "script": Entry("Script of six calls", benchmark_loads.measure_script, 0.2),
    "set": Entry("SET", benchmark_loads.measure_set, 0.2),
    "get": Entry("GET", benchmark_loads.measure_get, 0.2),
}
# These run only when they are named. Their keys have no prefix, so they never run on someone else's server.
GENERATED_LOADS = {
    "steady": Entry("Steady writes", steady_loads.measure_steady_writes, 0.3),
    "serial": Entry("A serial writer beside steady traffic", steady_loads.measure_serial_writer, 0.3),
    "set-alone": Entry("SET, 1 client", steady_loads.measure_lone_writer, 0.3),
    "set-pipelined": Entry("SET P=16", steady_loads.measure_pipelines, 0.3),
    "get-pipelined": Entry("GET P=16", steady_loads.measure_read_pipelines, 0.3),
}
LOADS = USUAL_LOADS | GENERATED_LOADS
