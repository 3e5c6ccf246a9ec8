"""RQ: enqueues empty jobs one by one, works them off in processes, and prints the seconds of each.

Arguments: the RESP port, the database, and the numbers of jobs and workers.
"""

import multiprocessing
import sys
import time

import redis
import rq_jobs
from checks import HOST
from rq import Queue, SimpleWorker

port, db, jobs, workers = map(int, sys.argv[1:5])
connection = redis.Redis(HOST, port, db=db)
queue = Queue(connection=connection)


class Worker(SimpleWorker):
    def unsubscribe(self):
        """RQ would wait a minute for its listening thread, if the reply comes before it stops that."""


def work():
    Worker([queue], connection=connection).work(burst=True, logging_level="WARNING")


began = time.monotonic()
for number in range(jobs):
    queue.enqueue(rq_jobs.add, number, 1)
enqueued = time.monotonic()
processes = [multiprocessing.get_context("fork").Process(target=work) for _ in range(workers)]
for process in processes:
    process.start()
for process in processes:
    process.join()
print(enqueued - began, time.monotonic() - enqueued)
if queue.finished_job_registry.count != jobs:
    sys.exit("not all jobs have finished")
