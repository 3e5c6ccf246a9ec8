"""A Django cache backend with tags and leases. Keys and values are those of Django's `RedisCache`."""

import inspect
import threading
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache, default_key_func
from django.core.cache.backends.redis import RedisSerializer
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string
from redis.exceptions import ResponseError

from ._client import Client, milliseconds, write_options
from ._lookup import Lifetime, Lookup
from ._nodes import url_list

__all__ = ["HyperCache"]

# It returns the text, because Lua would round an integer above 2**53.
_INCREMENT = """
if redis.call('EXISTS', KEYS[1]) == 0 then return false end
redis.call('INCRBY', KEYS[1], ARGV[1])
return redis.call('GET', KEYS[1])"""

_clients: list[tuple[list[str], dict[str, Any], Client]] = []
_clients_lock = threading.Lock()


def _shared_client(urls: list[str], options: dict[str, Any]) -> Client:
    """Django makes a backend for each thread and ASGI request. Those with equal settings share a pool."""
    with _clients_lock:
        for known_urls, known_options, client in _clients:
            if (known_urls, known_options) == (urls, options):
                return client
        serializer = options.get("serializer", RedisSerializer)
        if isinstance(serializer, str):
            serializer = import_string(serializer)
        serializer = serializer() if callable(serializer) else serializer
        client = Client(urls, **options | {"serializer": serializer})
        _clients.append((urls, dict(options), client))
        return client


async def _in_thread(function: Callable[..., Any], *arguments: object) -> Any:
    """Uses the request's thread, since pickling a QuerySet queries the database."""
    return await sync_to_async(function)(*arguments)


class HyperCache(BaseCache):
    """Django's cache API, with `tags` on writes, `invalidate`, and a `get_or_set` that loads once."""

    def __init__(self, server: str | Sequence[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        try:
            urls = url_list(server)
        except ValueError as error:
            raise ImproperlyConfigured(f"LOCATION: {error}") from None
        self._client = _shared_client(urls, params.get("OPTIONS", {}))

    def make_key(self, key: Any, version: int | None = None) -> str:
        """Begins every key with KEY_PREFIX, whatever KEY_FUNCTION does, so that `clear` finds it."""
        made, prefix = super().make_key(key, version), f"{self.key_prefix}:"
        return made if self.key_func is default_key_func else prefix + made

    def get_backend_timeout(self, timeout: float | None = DEFAULT_TIMEOUT) -> float | None:
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is None else max(0.0, float(seconds))

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        data = self._client.send("GET", self.make_and_validate_key(key, version))
        return default if data is None else self._client.serializer.loads(data)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        names = {self.make_and_validate_key(key, version): key for key in keys}
        found = zip(names.values(), self._client.send("MGET", *names) if names else [], strict=True)
        return {key: self._client.serializer.loads(data) for key, data in found if data is not None}

    def has_key(self, key: Any, version: int | None = None) -> bool:
        return bool(self._client.send("EXISTS", self.make_and_validate_key(key, version)))

    def add(
        self,
        key: Any,
        value: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> bool:
        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            return not self.has_key(key, version)
        name, data = self.make_and_validate_key(key, version), self._client.serializer.dumps(value)
        return bool(self._client.send_once("SET", name, data, "NX", *write_options(ttl, tags)))

    def set(
        self,
        key: Any,
        value: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> None:
        self.set_many({key: value}, timeout, version, tags=tags)

    def set_many(
        self,
        data: dict[Any, Any],
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> list[Any]:
        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            self.delete_many(data, version)
            return []
        options = write_options(ttl, tags)

        def write(client: Any) -> None:
            pipeline = client.pipeline(transaction=False)
            for key, value in data.items():
                name = self.make_and_validate_key(key, version)
                pipeline.execute_command("SET", name, self._client.serializer.dumps(value), *options)
            # redis-py would quote the value in its own exception.
            for reply in pipeline.execute(raise_on_error=False):
                if isinstance(reply, Exception):
                    raise reply

        self._client.run(write)
        return []

    def get_or_set(
        self,
        key: Any,
        default: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
        stale: float = 0,
        early: float = 0,
    ) -> Any:
        """Of all callers that miss, one calls `default`. `stale` and `early` are those of `@cached`."""
        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            return super().get_or_set(key, default, 0, version)
        lookup = self._lookup(key, version, Lifetime(ttl, stale, early), tags)
        value = lookup.run(default if callable(default) else lambda: default)
        # As in Django, a value that somebody set meanwhile wins.
        return self.get(key, value, version) if lookup.is_unstored else value

    def touch(self, key: Any, timeout: float | None = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        name, ttl = self.make_and_validate_key(key, version), self.get_backend_timeout(timeout)
        if ttl is None:
            return bool(self._client.send("PERSIST", name) or self._client.send("EXISTS", name))
        return bool(self._client.send("PEXPIRE", name, milliseconds(ttl)))

    def incr(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        name = self.make_and_validate_key(key, version)
        value = self._client.send_once("EVAL", _INCREMENT, 1, name, delta)
        if value is None:
            raise ValueError(f"Key '{key}' not found")
        return int(value)

    def incr_version(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        """Moves the entry atomically, with its tags and its timeout."""
        old = self.version if version is None else version
        names = [self.make_and_validate_key(key, number) for number in (old, old + delta)]
        try:
            self._client.send_once("RENAME", *names)
        except ResponseError as error:
            if "no such key" in str(error):
                raise ValueError(f"Key '{key}' not found") from None
            raise
        return old + delta

    def delete(self, key: Any, version: int | None = None) -> bool:
        return bool(self._client.send("DEL", self.make_and_validate_key(key, version)))

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        if names := [self.make_and_validate_key(key, version) for key in keys]:
            self._client.send("DEL", *names)

    def clear(self) -> None:
        """Deletes the keys under KEY_PREFIX, in all versions, and leaves the rest of the store."""
        self._client.send("DELPREFIX", f"{self.key_prefix}:")

    def invalidate(self, *tags: str, stale: float = 0) -> None:
        """Drops all entries with any of the tags. `get_or_set` may serve them for `stale` more seconds."""
        self._client.invalidate(tags, stale)

    def _lookup(self, key: Any, version: int | None, lifetime: Lifetime, tags: Iterable[str]) -> Lookup:
        name = self.make_and_validate_key(key, version)
        return Lookup(self._client, name, lifetime, tags, survives_outage=False)

    # Django's own versions of the following take no tags, go key by key, or are not atomic.

    async def aget_or_set(
        self,
        key: Any,
        default: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
        stale: float = 0,
        early: float = 0,
    ) -> Any:
        """See `get_or_set`. `default` may also be a coroutine function."""

        async def load() -> Any:
            value = default() if callable(default) else default
            return await value if inspect.isawaitable(value) else value

        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            value = await self.aget(key, self._missing_key, version)
            return await load() if value is self._missing_key else value
        lookup = self._lookup(key, version, Lifetime(ttl, stale, early), tags)
        value = await lookup.arun(load, _in_thread)
        return await self.aget(key, value, version) if lookup.is_unstored else value

    async def aadd(
        self,
        key: Any,
        value: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> bool:
        return await sync_to_async(self.add)(key, value, timeout, version, tags=tags)

    async def aset(
        self,
        key: Any,
        value: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> None:
        await sync_to_async(self.set)(key, value, timeout, version, tags=tags)

    async def aset_many(
        self,
        data: dict[Any, Any],
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> list[Any]:
        return await sync_to_async(self.set_many)(data, timeout, version, tags=tags)

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return await sync_to_async(self.get_many)(keys, version)

    async def ahas_key(self, key: Any, version: int | None = None) -> bool:
        return await sync_to_async(self.has_key)(key, version)

    async def aincr(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        return await sync_to_async(self.incr)(key, delta, version)

    async def aincr_version(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        return await sync_to_async(self.incr_version)(key, delta, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        await sync_to_async(self.delete_many)(keys, version)

    async def ainvalidate(self, *tags: str, stale: float = 0) -> None:
        """See `invalidate`."""
        await sync_to_async(self.invalidate)(*tags, stale=stale)
