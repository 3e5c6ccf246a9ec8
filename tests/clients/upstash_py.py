"""upstash-redis and upstash-ratelimit, unmodified. The examples in the SDK's docstrings run too.

Arguments: the token, then the base URL on each of three nodes.
"""

import asyncio
import datetime
import inspect
import os
import re
import sys
import textwrap
import time

from checks import check
from upstash_ratelimit import FixedWindow, Ratelimit, SlidingWindow, TokenBucket
from upstash_ratelimit.asyncio import Ratelimit as AsyncRatelimit
from upstash_redis import Redis
from upstash_redis.asyncio import Redis as AsyncRedis
from upstash_redis.commands import Commands
from upstash_redis.errors import UpstashError

TOKEN, *URLS = sys.argv[1:]
# So long that no test meets the end of one.
WINDOW = (100_000, "d")
# Every example runs, or every so many.
STEP = int(os.environ.get("EXAMPLES_STEP", "1"))
NOT_RUN = re.compile(
    # Mistakes of Python, or in the types that the SDK returns.
    "bitfield.*|evalsha.*|hmset|lpushx?|ltrim|sdiff|sinter|spop|srandmember|sunion|zunionstore|"
    # They assert what Redis does not answer either.
    "bitpos|hset|hsetex|keys|lpop|lset|rpushx|sdiffstore|smove|xadd|zadd|zrange|zunion|"
    # They need a consumer group that they do not create.
    "x(auto)?claim|xgroup_(.*consumer|destroy|setid)|xinfo_(consumers|groups)|xpending|xreadgroup"
)


def same(name, seen, expected):
    check(name, seen == expected, seen)


def batches(redis, other):
    redis.flushdb()
    same("pipeline", redis.pipeline().set("a", "Zoë").incr("n").get("a").exec(), [True, 1, "Zoë"])
    same("transaction", other.multi().set("b", "OK").incr("n").mget("b", "c").exec(), [True, 2, ["OK", None]])
    redis.json.set("doc", "$", {"list": [1]})
    same("JSON", other.json.get("doc", "$.list"), [[1]])
    try:
        refusal = redis.lpop("n")
    except UpstashError as error:
        refusal = str(error).split()[0]
    same("error", refusal, "WRONGTYPE")


def rate_limits(clients):
    for limiter in [FixedWindow(5, *WINDOW), SlidingWindow(5, *WINDOW), TokenBucket(5, 5, *WINDOW)]:
        name = type(limiter).__name__
        limits = [Ratelimit(redis, limiter, prefix=name) for redis in clients]
        same(name, [limits[at % 3].limit("ann").allowed for at in range(7)], [True] * 5 + [False] * 2)
        same(f"{name}: block_until_ready", limits[0].block_until_ready("bob", 30, rate=2).allowed, True)
        same(f"{name}: get_remaining", limits[1].get_remaining("bob"), 3)
        same(f"{name}: get_reset", limits[2].get_reset("bob") > time.time(), True)


async def with_asyncio():
    async with AsyncRedis(URLS[0], TOKEN, allow_telemetry=False) as redis:
        limit = AsyncRatelimit(redis, FixedWindow(5, *WINDOW))
        answers = await asyncio.gather(*(limit.limit("ann") for _ in range(12)))
        same("asyncio", sum(answer.allowed for answer in answers), 5)


def examples(clients):
    ran = 0
    for name, method in inspect.getmembers(Commands, inspect.isfunction)[::STEP]:
        for code in re.findall(r"```python\n(.*?)```", method.__doc__ or "", re.DOTALL):
            if NOT_RUN.fullmatch(name) or "sleep(" in code:
                continue
            redis = clients[ran % len(clients)]
            redis.flushdb()
            names = {"redis": redis, "datetime": datetime, "time": time, "print": lambda *_: None}
            exec(compile(textwrap.dedent(code), name, "exec"), names)  # noqa: S102
            ran += 1
    print(f"examples of upstash-redis, with their assertions: {ran}")
    check("documented examples", ran > 60 / STEP, ran)


def main():
    forms = zip(URLS, ["base64", None, "base64"], strict=True)
    clients = [Redis(url, TOKEN, rest_encoding=form, allow_telemetry=False) for url, form in forms]
    for at, redis in enumerate(clients):
        batches(redis, clients[at - 1])
    rate_limits(clients)
    asyncio.run(with_asyncio())
    examples(clients)


main()
