"""Dramatiq: messages are sent through one node, and a worker takes them through another.

Arguments: the usual RESP ports of two nodes of a cluster.
"""

import logging
import sys

import dramatiq
import redis
from checks import HOST, check, eventually
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits import ConcurrentRateLimiter
from dramatiq.rate_limits.backends import RedisBackend as LimitBackend
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

SECONDS_MAX = 30

logging.getLogger("dramatiq").setLevel(logging.CRITICAL)
through, beside = map(int, sys.argv[1:3])
here, there = redis.Redis(HOST, through, db=10), redis.Redis(HOST, beside, db=10)
namespace = f"dramatiq-{through}"
results = RedisBackend(client=here)


def add(left, right):
    return left + right


def flaky(failures):
    attempt = there.incr(f"{namespace}:attempts:{failures}")
    if attempt <= failures:
        raise RuntimeError("not yet")
    return attempt


def application(client):
    broker = RedisBroker(client=client, namespace=namespace)
    broker.add_middleware(Results(backend=RedisBackend(client=client), store_results=True))
    for function in (add, flaky):
        dramatiq.actor(function, broker=broker, max_retries=2, min_backoff=20, max_backoff=50)
    return broker


def result(message):
    return message.get_result(backend=results, block=True, timeout=SECONDS_MAX * 1000)


sender = application(here)
adder, failer = sender.get_actor("add"), sender.get_actor("flaky")
worker = dramatiq.Worker(application(there), worker_threads=2, worker_timeout=100)
worker.start()
sent = [adder.send(index, 1) for index in range(20)]
check("results", [result(message) for message in sent] == list(range(1, 21)))
check("a delayed message", result(adder.send_with_options(args=(20, 3), delay=300)) == 23)
check("retries", result(failer.send(2)) == 3)
failer.send(9)
check("a dead letter", eventually(lambda: here.zcard(f"{namespace}:default.XQ") == 1, SECONDS_MAX))
check("all are acknowledged", eventually(lambda: not here.exists(f"{namespace}:default.msgs"), SECONDS_MAX))
worker.stop()

first, second = (ConcurrentRateLimiter(LimitBackend(client=it), f"{namespace}:mutex") for it in (here, there))
with first.acquire(), second.acquire(raise_on_failure=False) as acquired:
    check("a mutex holds at another node", not acquired)
with second.acquire(raise_on_failure=False) as acquired:
    check("until it is released", acquired)
