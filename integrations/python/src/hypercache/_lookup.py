"""Cache-aside under a lease: of all callers that miss a key, one loads it."""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Iterable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from redis import exceptions

from ._client import Client, check_seconds, is_outage, milliseconds, write_options

# Waiters poll. With WAIT each would hold a connection, and a stampede would leave none for the fill.
FIRST_PAUSE = 0.005
LONGEST_PAUSE = 0.1
#: Seconds between a waiter's checks that the key can be written.
CHECK_WRITES_EVERY = 1.0

_MISSING = object()

logger = logging.getLogger("hypercache")
# Set during a load. What that makes of a stale value would be stored as fresh, so it gets none.
_loading = ContextVar("hypercache_loading", default=False)


@dataclass(frozen=True)
class Lifetime:
    """Seconds for which a value is fresh, is served stale afterwards, and is refreshed before."""

    ttl: float | None
    stale: float
    early: float

    def __post_init__(self) -> None:
        check_seconds("stale", self.stale)
        check_seconds("early", self.early)
        if self.ttl is None:
            if self.stale or self.early:
                raise ValueError("stale and early need a time to live")
            return
        check_seconds("ttl", self.ttl, may_be_zero=False)
        if math.ceil(self.early) >= self.ttl:
            raise ValueError("early, in whole seconds, must be less than the time to live")


class Lookup:
    """One call's way from the read to the fill."""

    def __init__(
        self, client: Client, key: str, lifetime: Lifetime, tags: Iterable[str], *, survives_outage: bool
    ) -> None:
        self._client, self._key, self._survives_outage = client, key, survives_outage
        self._get_options = ["LEASE", milliseconds(client.lease)]
        if lifetime.early:
            self._get_options += ["EARLY", math.ceil(lifetime.early)]
        self._fill_options = write_options(lifetime.ttl, tags, lifetime.stale)
        self._started = self._check_writes_at = time.monotonic()
        self._token: bytes | None = None
        self._value: Any = _MISSING
        #: The serialized value that this call is to refresh.
        self._previous: bytes | None = None
        #: Whether the result was loaded, but not stored.
        self.is_unstored = False

    def run(self, load: Callable[[], Any]) -> Any:
        while pause := self._read():
            time.sleep(pause)
        if self._value is not _MISSING:
            return self._value
        outer = _loading.set(True)
        try:
            try:
                value = load()
            except Exception as error:
                if not self._fall_back(error):
                    raise
                return self._value
            return self._fill(value)
        except BaseException:
            self._release()
            raise
        finally:
            _loading.reset(outer)

    async def arun(
        self, load: Callable[[], Awaitable[Any]], in_thread: Callable[..., Awaitable[Any]] = asyncio.to_thread
    ) -> Any:
        while pause := await in_thread(self._read):
            await asyncio.sleep(pause)
        if self._value is not _MISSING:
            return self._value
        outer = _loading.set(True)
        try:
            try:
                value = await load()
            except Exception as error:
                if not await in_thread(self._fall_back, error):
                    raise
                return self._value
            return await in_thread(self._fill, value)
        except BaseException:
            await asyncio.shield(in_thread(self._release))
            raise
        finally:
            _loading.reset(outer)

    def _read(self) -> float:
        """Asks for a value or a token. Returns the pause before the next attempt, or 0 for none."""
        reply = self._send("CACHE.GET", *self._get_options)
        if reply is None:
            return 0
        state, data, self._token = reply
        is_usable = state == b"hit" or (state == b"stale" and not _loading.get())
        if self._token is not None:
            self._previous = data if is_usable else None
            return 0
        if is_usable:
            try:
                self._value = self._client.serializer.loads(data)
                return 0
            except Exception:
                logger.warning("deleting %s, which cannot be deserialized", self._key, exc_info=True)
                self._send("DEL")
        waited = time.monotonic() - self._started
        if waited >= self._client.wait or self._are_writes_refused():
            return 0
        return min(FIRST_PAUSE + waited / 4, LONGEST_PAUSE)

    def _are_writes_refused(self) -> bool:
        """Under NOREPLICAS a holder can neither fill nor release its lease, so waiting for it is useless."""
        if time.monotonic() < self._check_writes_at:
            return False
        self._check_writes_at = time.monotonic() + CHECK_WRITES_EVERY
        try:
            # An empty token releases nothing.
            return self._send("CACHE.RELEASE", "") is None
        except exceptions.NoPermissionError:
            # This user may only read, which says nothing about the holder.
            return False

    def _fall_back(self, error: Exception) -> bool:
        """After a failed load, makes the previous value the result. Returns whether there is one."""
        if self._previous is None:
            return False
        try:
            self._value = self._client.serializer.loads(self._previous)
        except Exception:
            logger.warning("the previous value of %s cannot be deserialized", self._key, exc_info=True)
            return False
        logger.warning("loading %s failed, so its previous value is served", self._key, exc_info=error)
        self._release()
        return True

    def _fill(self, value: Any) -> Any:
        self.is_unstored = True
        if self._token is not None:
            data = self._client.serializer.dumps(value)
            reply = self._send("CACHE.FILL", self._token, data, *self._fill_options)
            self.is_unstored = reply != 1
            if reply is None:
                self._release()
        return value

    def _release(self) -> None:
        if self._token is None:
            return
        try:
            self._send("CACHE.RELEASE", self._token)
        except exceptions.RedisError as error:
            # The caller needs the exception of the load, and the lease ends by itself.
            logger.warning("the lease of %s was not released: %s", self._key, error)

    def _send(self, command: str, *arguments: object) -> Any:
        """Returns the reply, or None in an outage that the caller is to survive."""
        try:
            return self._client.send(command, self._key, *arguments, skip_down=self._survives_outage)
        except exceptions.RedisError as error:
            if not (self._survives_outage and is_outage(error)):
                raise
            logger.warning("%s failed, so the call is not cached: %s", command, error)
            return None
