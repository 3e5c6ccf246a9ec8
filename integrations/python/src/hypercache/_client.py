"""Connections, serialization and the arguments of commands, for the decorator and for Django."""

import math
import pickle
from collections.abc import Callable, Iterable
from typing import Any, Protocol

import redis


class Serializer(Protocol):
    """Turns values into bytes and back, as the modules `pickle` and `json` do."""

    def dumps(self, value: Any, /) -> bytes | str | int: ...

    def loads(self, data: bytes, /) -> Any: ...


def check_seconds(name: str, value: float, *, may_be_zero: bool = True) -> None:
    if not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number of seconds, not {type(value).__name__}")
    if not 0 <= value < math.inf or (value == 0 and not may_be_zero):
        raise ValueError(f"{name} must be finite and {'at least' if may_be_zero else 'above'} 0, not {value}")


def milliseconds(seconds: float) -> int:
    return math.ceil(seconds * 1000)


def tag_list(tags: Iterable[str]) -> list[str]:
    if isinstance(tags, str | bytes):
        raise TypeError("tags must be a list of strings, not one string")
    listed = list(tags)
    for tag in listed:
        if not isinstance(tag, str):
            raise TypeError(f"a tag must be a string, not {type(tag).__name__}")
    return listed


def write_options(ttl: float | None, tags: Iterable[str], stale: float = 0) -> list[str | int]:
    """The options of SET and CACHE.FILL."""
    options: list[str | int] = [] if ttl is None else ["PX", milliseconds(ttl)]
    if stale:
        options += ["STALE", math.ceil(stale)]
    if listed := tag_list(tags):
        options += ["TAGS", len(listed), *listed]
    return options


class Client:
    """A pool of connections to one store. Threads, event loops and forked processes may share it."""

    def __init__(
        self,
        url: str,
        *,
        store: str | None = None,
        lease: float = 10,
        wait: float = 10,
        serializer: Serializer = pickle,
        **options: Any,
    ) -> None:
        check_seconds("lease", lease, may_be_zero=False)
        check_seconds("wait", wait)
        self.lease, self.wait, self.serializer = lease, wait, serializer
        pool = redis.BlockingConnectionPool.from_url(url, **options)
        if pool.connection_kwargs.get("decode_responses"):
            raise ValueError("decode_responses is not supported: cached values are binary")
        if store is not None:
            if pool.connection_kwargs.get("db"):
                raise ValueError("give either a store or a database number, not both")
            # redis-py passes this to SELECT on every new connection.
            pool.connection_kwargs["db"] = store
        self.redis = redis.Redis.from_pool(pool)
        #: After an outage, callers that can do without the cache skip it until this monotonic time.
        self.retry_at = -math.inf

    def send(self, *words: Any) -> Any:
        execute: Callable[..., Any] = self.redis.execute_command
        return self.in_store(lambda: execute(*words))

    def in_store(self, request: Callable[[], Any]) -> Any:
        """Makes a request, and again on a new connection if the store was dropped: it may be back."""
        try:
            return request()
        except redis.ResponseError as error:
            if "the selected one was dropped" not in str(error):
                raise
        self.redis.connection_pool.disconnect(inuse_connections=False)
        return request()

    def invalidate(self, tags: Iterable[str], stale: float) -> None:
        check_seconds("stale", stale)
        if listed := tag_list(tags):
            self.send("TAG.INVALIDATE", *listed, "STALE", math.ceil(stale))
