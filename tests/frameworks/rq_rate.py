"""RQ: enqueues empty jobs one by one, works them off without forking, and prints the seconds of both.

Arguments: the RESP port, and the number of jobs.
"""

import sys
import time

import redis
import rq_jobs
from checks import HOST
from rq import Queue, SimpleWorker

port, jobs = map(int, sys.argv[1:3])
connection = redis.Redis(HOST, port, db=1)
queue = Queue(connection=connection)

began = time.monotonic()
for number in range(jobs):
    queue.enqueue(rq_jobs.add, number, 1)
SimpleWorker([queue], connection=connection).work(burst=True, logging_level="WARNING")
print(time.monotonic() - began)
if queue.finished_job_registry.count != jobs:
    sys.exit("not all jobs have finished")
