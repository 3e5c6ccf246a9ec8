"""`@cached`, and the `Cache` that holds and invalidates its results."""

import asyncio
import functools
import inspect
import pickle
import re
import string
from collections.abc import Callable, Iterable, Sequence
from typing import Any, ParamSpec, TypeVar, cast

from ._client import Client, Serializer, tag_list
from ._keys import digest
from ._lookup import Lifetime, Lookup

P = ParamSpec("P")
F = TypeVar("F", bound=Callable[..., Any])
Tags = Iterable[str] | Callable[..., Iterable[str]]
Key = str | Callable[..., object] | None


class Cache:
    """Where `@cached` keeps results. It connects on first use; a failed invalidation raises.

    `url` names one or more nodes, and with `discover` the other members stand in for them. `store` names an
    existing store, and `prefix` begins every key. A load may take `lease` seconds, and others wait `wait`
    seconds for it before they load too. Further options go to redis-py's `BlockingConnectionPool`.
    """

    def __init__(
        self,
        url: str | Sequence[str] = "redis://localhost:6379",
        *,
        store: str | None = None,
        prefix: str = "cached:",
        lease: float = 10,
        wait: float = 10,
        serializer: Serializer = pickle,
        discover: bool = True,
        **options: Any,
    ) -> None:
        self._client = Client(
            url, store=store, lease=lease, wait=wait, serializer=serializer, discover=discover, **options
        )
        self._prefix = prefix

    def invalidate(self, *tags: str, stale: float = 0) -> None:
        """Drops all entries with any of the tags, or lets them be served stale for `stale` seconds."""
        self._client.invalidate(tags, stale)

    def forget(self, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Drops the result of one call."""
        receiver = (function.__self__,) if inspect.ismethod(function) else ()
        naming = _Naming.of(function)
        self._client.send("DEL", self._prefix + naming.key(naming.bind(*receiver, *args, **kwargs)))

    def clear(self, function: Callable[..., object]) -> None:
        """Drops all results of a function."""
        self._client.send("DELPREFIX", self._prefix + _Naming.of(function).prefix)

    async def ainvalidate(self, *tags: str, stale: float = 0) -> None:
        """See `invalidate`."""
        await asyncio.to_thread(self.invalidate, *tags, stale=stale)

    async def aforget(self, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """See `forget`."""
        await asyncio.to_thread(lambda: self.forget(function, *args, **kwargs))

    async def aclear(self, function: Callable[..., object]) -> None:
        """See `clear`."""
        await asyncio.to_thread(self.clear, function)

    def close(self) -> None:
        """Closes the connections. A later call opens new ones."""
        self._client.nodes.close()


class _Naming:
    """Derives the key and the tags of a call from its arguments."""

    def __init__(self, function: Callable[..., object], name: str | None, key: Key, tags: Tags) -> None:
        if name is None:
            if getattr(function, "__name__", "<lambda>") == "<lambda>":
                raise TypeError("this callable has no name of its own; give @cached a name")
            name = f"{function.__module__}.{function.__qualname__}"
        if not name or ":" in name:
            raise ValueError("name must not be empty or contain a colon")
        self.prefix = f"{name}:"
        self._signature = inspect.signature(function)
        self._key = key
        self._tags = tags if callable(tags) else tag_list(tags)
        templates = [] if callable(self._tags) else self._tags
        for template in [*templates, key] if isinstance(key, str) else templates:
            for _, field, _, _ in string.Formatter().parse(template):
                if field is not None and re.split(r"[.\[]", field)[0] not in self._signature.parameters:
                    raise ValueError(f"{{{field}}} in {template!r} is not a parameter of {name}")

    @staticmethod
    def of(function: object) -> "_Naming":
        naming = getattr(function, "_hypercache", None)
        if not isinstance(naming, _Naming):
            raise TypeError(f"{function!r} is not decorated with @cached")
        return naming

    def bind(self, /, *args: object, **kwargs: object) -> inspect.BoundArguments:
        call = self._signature.bind(*args, **kwargs)
        call.apply_defaults()
        return call

    def key(self, call: inspect.BoundArguments) -> str:
        if isinstance(self._key, str):
            return self.prefix + self._key.format_map(call.arguments)
        return self.prefix + digest(self._key(*call.args, **call.kwargs) if self._key else call.arguments)

    def tags(self, call: inspect.BoundArguments) -> Iterable[str]:
        if callable(self._tags):
            return self._tags(*call.args, **call.kwargs)
        return [tag.format_map(call.arguments) for tag in self._tags]


def cached(
    cache: Cache,
    *,
    ttl: float | None,
    stale: float = 0,
    early: float = 0,
    tags: Tags = (),
    key: Key = None,
    name: str | None = None,
) -> Callable[[F], F]:
    """Caches the results of a function or coroutine function for `ttl` seconds.

    From `early` seconds before a result expires until `stale` seconds after, one caller loads a new one and
    the others get the old one. `tags` and `key` are templates such as `"user:{user_id}"`, or functions of
    the same arguments. `name` replaces the function's module and qualified name in its keys.
    """
    if not isinstance(cache, Cache):
        raise TypeError("the first argument of @cached must be a hypercache.Cache")
    lifetime = Lifetime(ttl, stale, early)

    def decorate(function: F) -> F:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("a generator cannot be cached; return a list")
        naming = _Naming(function, name, key, tags)

        def lookup(call: inspect.BoundArguments) -> Lookup:
            full_key = cache._prefix + naming.key(call)
            return Lookup(cache._client, full_key, lifetime, naming.tags(call), survives_outage=True)

        def run(*args: object, **kwargs: object) -> Any:
            return lookup(naming.bind(*args, **kwargs)).run(lambda: function(*args, **kwargs))

        async def arun(*args: object, **kwargs: object) -> Any:
            return await lookup(naming.bind(*args, **kwargs)).arun(lambda: function(*args, **kwargs))

        wrapper = functools.update_wrapper(arun if inspect.iscoroutinefunction(function) else run, function)
        wrapper.__dict__["_hypercache"] = naming
        return cast(F, wrapper)

    return decorate
