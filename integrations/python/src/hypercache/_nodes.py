"""The nodes that a client knows, and the order in which a request tries them.

Any node serves any key, so a client stays with one until it fails. It then tries the configured URLs, and
last the discovered members, whose advertised addresses may be unreachable or lead to another server.
`SENTINEL SENTINELS` lists the members: unlike `CLUSTER NODES` it names no shard ports, and it names TLS ports
to a TLS client. Threads share this state without a lock, which a fork could leave held; a race costs at most
a further attempt.
"""

import logging
import math
import random
import re
import time
from collections.abc import Callable, Sequence
from typing import Any

import redis

#: Seconds between two requests for the list of members.
DISCOVER_EVERY = 30.0
MAX_MEMBERS = 16
#: How many discovered members one request tries, besides its own node and the configured URLs.
MAX_MEMBER_ATTEMPTS = 3
#: Seconds for connecting to a discovered member, unless `socket_connect_timeout` is given.
MEMBER_CONNECT_TIMEOUT = 1.0
#: Seconds for which a node is skipped after a failure.
MIN_BACKOFF = 1.0
MAX_BACKOFF = 30.0
#: Each further failure in a row extends the backoff by this multiple of the time that it took.
BACKOFF_FACTOR = 4

_LOOPBACK = re.compile(r"localhost|127(\.\d+){3}|::1")

logger = logging.getLogger("hypercache")


def url_list(urls: str | Sequence[str]) -> list[str]:
    # A password may hold a separator, so one counts only before a scheme.
    listed = re.split(r"\s*[,;]\s*(?=\w+://)", urls) if isinstance(urls, str) else urls
    if not listed or not all(isinstance(url, str) and url.count("://") == 1 for url in listed):
        raise ValueError("give one or more URLs, such as redis://localhost:6379")
    return list(listed)


class Node:
    """A pool of connections to one address, and its recent failures."""

    def __init__(self, settings: dict[str, Any], member_id: bytes | None = None) -> None:
        self.settings, self.member_id = settings, member_id
        self.host: str = settings.get("host", "localhost")
        self.address: str = settings.get("path") or f"{self.host}:{settings.get('port', 6379)}"
        if member_id is not None:
            settings = {"socket_connect_timeout": MEMBER_CONNECT_TIMEOUT} | settings
            settings["redis_connect_func"] = self._verify_member
        make_pool: Callable[..., redis.ConnectionPool] = redis.BlockingConnectionPool
        self.redis = redis.Redis.from_pool(make_pool(**settings))
        self._failures = 0
        self._failed_at = self._retry_at = -math.inf

    @property
    def is_down(self) -> bool:
        return time.monotonic() < self._retry_at

    def mark_up(self) -> None:
        self._failures, self._retry_at = 0, -math.inf

    def mark_down(self, started_at: float) -> None:
        # Requests that were under way together have met the same failure.
        if started_at < self._failed_at:
            return
        self._failed_at = time.monotonic()
        backoff = BACKOFF_FACTOR * self._failures * (self._failed_at - started_at)
        self._retry_at = self._failed_at + min(max(backoff, MIN_BACKOFF), MAX_BACKOFF)
        self._failures += 1

    def _verify_member(self, connection: Any) -> None:
        """Opens a session, unless another server is at this address: it would confirm invalidations."""
        try:
            (self.settings.get("redis_connect_func") or type(connection).on_connect)(connection)
            connection.send_command("SENTINEL", "MYID")
            found = connection.read_response()
        except (redis.AuthenticationError, redis.ResponseError, redis.InvalidResponse) as error:
            raise redis.ConnectionError(f"the member at {self.address} cannot be used: {error}") from error
        if found != self.member_id:
            raise redis.ConnectionError(f"the server at {self.address} is not the advertised member")


class Nodes:
    """The configured nodes, the discovered ones, and the one in use."""

    def __init__(self, seeds: list[Node], *, discover: bool) -> None:
        self.current = seeds[0]
        self._seeds = seeds
        self._members: list[Node] = []
        self._discover_at = -math.inf if discover else math.inf

    def candidates(self, *, skip_down: bool) -> list[Node]:
        """The nodes to try for one request, best first."""
        members = sorted(self._members, key=lambda node: node.is_down)[:MAX_MEMBER_ATTEMPTS]
        nodes = dict.fromkeys([self.current, *self._seeds, *members])
        if skip_down:
            return [node for node in nodes if not node.is_down]
        return sorted(nodes, key=lambda node: node.is_down)

    def discover(self, node: Node) -> None:
        """Asks a node for the other members, if that is due."""
        if time.monotonic() < self._discover_at or "path" in node.settings:
            return
        client: Any = node.redis
        # Connecting comes first, so that a missing store is not taken for a refusal of the command.
        client.connection_pool.release(client.connection_pool.get_connection())
        try:
            rows = client.execute_command("SENTINEL", "SENTINELS", "hypercache")
        except redis.ResponseError as error:
            logger.warning("discovery failed; allow SENTINEL, or set discover to False: %s", error)
            rows = []
        self._discover_at = time.monotonic() + DISCOVER_EVERY
        # A random order spreads the clients of a failed node over the others.
        listed = (self._member(node, row) for row in random.sample(rows, min(len(rows), MAX_MEMBERS)))
        members = {member.address: member for member in listed if member}
        # Earlier members stay behind them, because a node that is cut off lists none.
        for member in self._members:
            members.setdefault(member.address, member)
        self._members = list(members.values())[:MAX_MEMBERS]

    def close(self) -> None:
        for node in {self.current, *self._seeds, *self._members}:
            node.redis.close()

    def _member(self, source: Node, row: Any) -> Node | None:
        """The node for a row of the list, with the credentials and TLS settings of its source."""
        fields = row if isinstance(row, dict) else dict(zip(row[::2], row[1::2], strict=True))
        host, port, member_id = fields[b"ip"].decode(), int(fields[b"port"]), fields[b"runid"]
        address = f"{host}:{port}"
        # The loopback address of another machine would send the password to a server on this one.
        is_misleading = _LOOPBACK.fullmatch(host) and not _LOOPBACK.fullmatch(source.host)
        if port == 0 or is_misleading or any(seed.address == address for seed in self._seeds):
            return None
        known = (node for node in self._members if (node.address, node.member_id) == (address, member_id))
        return next(known, None) or Node(source.settings | {"host": host, "port": port}, member_id)
