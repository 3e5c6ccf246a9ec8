"""Celery: sends empty tasks one by one, works them off in threads, and prints the seconds of each.

Arguments: the RESP port, the database, and the numbers of jobs and workers.
"""

import itertools
import os
import sys
import time

from celery import Celery
from checks import HOST

port, db, jobs, workers = map(int, sys.argv[1:5])
app = Celery("rate", broker=f"redis://{HOST}:{port}/{db}")
# With a limit on prefetched tasks, a pool of threads waits for a timer between them.
app.conf.update(broker_connection_retry_on_startup=True, worker_prefetch_multiplier=0)
done = itertools.count(1)
times = []


@app.task
def empty(_number):
    """The last one prints the time since the first, and ends the process."""
    times.append(time.monotonic())
    if next(done) == jobs:
        os.write(1, f"{sending} {times[-1] - times[0]}\n".encode())
        os._exit(0)


began = time.monotonic()
for number in range(jobs):
    empty.delay(number)
sending = time.monotonic() - began
app.worker_main(["--quiet", "worker", "--pool=threads", f"--concurrency={workers}", "--without-mingle"])
