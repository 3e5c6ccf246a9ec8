"""Connections, serialization and the arguments of commands, for the decorator and for Django."""

import math
import pickle
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Protocol

import redis
from redis import exceptions

from ._nodes import Node, Nodes, logger, url_list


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


def is_outage(error: redis.RedisError) -> bool:
    """Whether an error comes from the state of the cluster, and not from a mistake of the caller."""
    is_write_refused = isinstance(error, exceptions.OutOfMemoryError) or str(error).startswith(
        ("NOREPLICAS", "MISCONF")
    )
    return is_write_refused or _is_node_failure(error) or _is_refusal(error) or _is_in_doubt(error)


def _is_node_failure(error: redis.RedisError) -> bool:
    if isinstance(error, redis.AuthenticationError):
        return False
    is_unreachable = isinstance(error, redis.ConnectionError | redis.TimeoutError)
    return is_unreachable or "no such store" in str(error)


def _is_refusal(error: redis.RedisError) -> bool:
    """Whether the command was not executed, and another node may accept it."""
    return isinstance(error, exceptions.ClusterDownError | exceptions.TryAgainError | redis.BusyLoadingError)


def _is_in_doubt(error: redis.RedisError) -> bool:
    return str(error).startswith("INDOUBT")


def _pool_settings(url: str, store: str | None, options: dict[str, Any]) -> dict[str, Any]:
    parse_url: Callable[[str], dict[str, Any]] = redis.connection.parse_url
    # The precedence is that of redis-py's `from_url`.
    settings = options | parse_url(url)
    if "connection_class" in options:
        settings["connection_class"] = options["connection_class"]
    if settings.get("decode_responses"):
        raise ValueError("decode_responses is not supported: cached values are binary")
    if store is not None:
        if settings.get("db"):
            raise ValueError("give either a store or a database number, not both")
        # redis-py passes this to SELECT on every new connection.
        settings["db"] = store
        settings["redis_connect_func"] = partial(_open_session, store, settings.get("redis_connect_func"))
    return settings


def _open_session(store: str, own_function: Callable[[Any], None] | None, connection: Any) -> None:
    """Logs in and selects the store. A cluster that has never had one refuses its name as Redis does."""
    try:
        (own_function or type(connection).on_connect)(connection)
    except redis.ResponseError as error:
        if "not an integer" not in str(error):
            raise
        raise redis.ResponseError(f"no such store '{store}'") from error


def _in_store(client: redis.Redis, request: Callable[[Any], Any]) -> Any:
    """Makes a request, and again on a new connection if the store was dropped: it may be back."""
    try:
        return request(client)
    except redis.ResponseError as error:
        if "the selected one was dropped" not in str(error):
            raise
    client.connection_pool.disconnect(inuse_connections=False)
    return request(client)


class Client:
    """Connections to one store, through any node. Threads, event loops and forked processes may share it."""

    def __init__(
        self,
        url: str | Sequence[str],
        *,
        store: str | None = None,
        lease: float = 10,
        wait: float = 10,
        serializer: Serializer = pickle,
        discover: bool = True,
        **options: Any,
    ) -> None:
        check_seconds("lease", lease, may_be_zero=False)
        check_seconds("wait", wait)
        self.lease, self.wait, self.serializer = lease, wait, serializer
        seeds = [Node(_pool_settings(one, store, options)) for one in url_list(url)]
        if len({str(seed.settings.get("db") or 0) for seed in seeds}) > 1:
            raise ValueError("all URLs must name the same database")
        self.nodes = Nodes(seeds, discover=discover)

    def send(self, *words: Any, skip_down: bool = False) -> Any:
        """Sends a command that does no harm if it is executed twice."""
        return self.run(lambda client: client.execute_command(*words), skip_down=skip_down)

    def send_once(self, *words: Any) -> Any:
        """Sends a command that goes to another node only if it is certain not to have been executed."""
        may_have_run = False

        def request(client: Any) -> Any:
            nonlocal may_have_run
            # `execute_command` hides whether a failure came before the write, and may retry by itself.
            connection = client.connection_pool.get_connection()
            try:
                may_have_run = True
                connection.send_command(*words)
                return connection.read_response()
            except redis.RedisError as error:
                may_have_run = not _is_refusal(error)
                raise
            finally:
                client.connection_pool.release(connection)

        return self.run(request, may_repeat=lambda: not may_have_run)

    def run(
        self,
        request: Callable[[Any], Any],
        *,
        may_repeat: Callable[[], bool] = lambda: True,
        skip_down: bool = False,
    ) -> Any:
        """Calls `request` with the redis-py client of one node after another, until one serves it.

        If none does, it raises the first error. With `skip_down` it leaves out the nodes that have just
        failed, and returns None if that is all of them.
        """
        failures: list[tuple[Node, redis.RedisError]] = []
        for node in self.nodes.candidates(skip_down=skip_down):
            if failures:
                failed, cause = failures[-1]
                logger.warning("%s failed, trying %s: %s", failed.address, node.address, cause)
            started_at = time.monotonic()
            try:
                self.nodes.discover(node)
                reply = _in_store(node.redis, request)
            except redis.RedisError as error:
                if _is_node_failure(error):
                    node.mark_down(started_at)
                elif not (_is_refusal(error) or _is_in_doubt(error)):
                    raise
                if not may_repeat():
                    raise
                failures.append((node, error))
            else:
                node.mark_up()
                self.nodes.current = node
                return reply
        if failures:
            raise failures[0][1]
        return None

    def invalidate(self, tags: Iterable[str], stale: float) -> None:
        check_seconds("stale", stale)
        if listed := tag_list(tags):
            self.send("TAG.INVALIDATE", *listed, "STALE", math.ceil(stale))
