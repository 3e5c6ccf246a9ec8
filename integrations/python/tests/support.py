"""The cluster that with_cluster.py started, and what the tests share."""

import os
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import redis

NODES = os.environ["HYPERCACHE_NODES"].split(",")
STORE = "python"
PATIENCE = 30

default_store = redis.Redis.from_url(NODES[0])
default_store.execute_command("STORE", "CREATE", STORE)
store = redis.Redis.from_url(NODES[2], db=STORE)


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)


def elsewhere(function, *arguments):
    """Calls a function as another request would."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


def stampede(callers, call):
    """Runs call(number, load) in many threads at once. Returns their results, and how often `load` ran."""
    barrier, loads = threading.Barrier(callers, timeout=PATIENCE), []

    def load():
        loads.append(None)
        time.sleep(0.2)
        return "loaded"

    def caller(number):
        barrier.wait()
        return call(number, load)

    with ThreadPoolExecutor(callers) as pool:
        return set(pool.map(caller, range(callers))), len(loads)


@contextmanager
def dead_node(*, accepts=False):
    """The URL of a port of our own that refuses connections, or accepts them and stays silent."""
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        if accepts:
            port.listen()
        yield f"redis://127.0.0.1:{port.getsockname()[1]}"
