"""`@cached` and Django while nodes die, hang, lose replies or advertise useless addresses."""

import itertools
import json
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import urlsplit

import redis
import test_django
from django.core.cache import caches
from django.test import SimpleTestCase
from hypercache import Cache, cached
from hypercache.django import HyperCache
from redis.backoff import NoBackoff
from redis.retry import Retry
from support import NODES, PATIENCE, STORE, dead_node, default_store, store, until

TIMEOUT = 3
SECRET = "s" * 32
READ_BYTES = 65536


def counter(cache: Cache) -> Callable[[], int]:
    count = itertools.count(1)
    return cached(cache, ttl=600, name="failover", tags=["t"])(lambda: next(count))


@contextmanager
def own_cluster(*flags: str) -> Iterator[list[dict[str, Any]]]:
    command = [*json.loads(os.environ["OWN_CLUSTER"]), *flags]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield json.loads(process.stdout.readline())


def hang(node: dict[str, Any]) -> None:
    """Stops a node. Its other threads go on serving until the one that got the signal has run."""
    os.kill(node["pid"], signal.SIGSTOP)
    url = f"redis://{node['resp']}"
    probe = redis.Redis.from_url(url, socket_timeout=0.25, retry=Retry(NoBackoff(), 0))
    with probe, suppress(redis.TimeoutError):
        while probe.ping():
            time.sleep(0.01)


@contextmanager
def faulty_node(trigger: bytes, reply: bytes, *, executes: bool) -> Iterator[str]:
    """A proxy for one connection. It answers the command that holds `trigger` with `reply`, and closes."""

    def serve() -> None:
        address = urlsplit(NODES[0])
        with (
            listener.accept()[0] as client,
            socket.create_connection((address.hostname, address.port)) as node,
        ):
            while (request := client.recv(READ_BYTES)) and trigger not in request:
                node.sendall(request)
                client.sendall(node.recv(READ_BYTES))
            if executes:
                node.sendall(request)
                node.recv(READ_BYTES)
            client.sendall(reply)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"redis://127.0.0.1:{listener.getsockname()[1]}"
        thread.join(PATIENCE)


def backend_behind(url: str, **options: object) -> HyperCache:
    # Without `driver_info`, redis-py sends one command at a time, as the proxy needs.
    return HyperCache([url, NODES[1]], {"OPTIONS": {"store": STORE, "driver_info": None, **options}})


class Failover(SimpleTestCase):
    def setUp(self) -> None:
        store.flushdb()
        self.logs = self.enterContext(self.assertLogs("hypercache")).output

    def test_discovered_members_replace_a_killed_node_with_tls_and_a_password(self) -> None:
        first, *_ = self.enterContext(own_cluster("--tls", "--requirepass=a,b", f"--cluster-secret={SECRET}"))
        with redis.Redis.from_url(f"redis://:a,b@{first['resp']}") as admin:
            admin.execute_command("STORE", "CREATE", STORE)
        url = f"rediss://:a,b@{first['tls']}"
        options = {"store": STORE, "ssl_ca_certs": first["certificate"]}
        site = test_django.backend(0, LOCATION=url, OPTIONS=options)
        counters = site | {"OPTIONS": options | {"protocol": 2}}
        self.enterContext(self.settings(CACHES={"sessions": site, "default": counters}))
        cache = Cache(url, **options)
        count = counter(cache)
        caches["default"].set("n", 1)
        self.assertEqual([count(), self.client.get("/visits").content], [1, b"1"])
        os.kill(first["pid"], signal.SIGKILL)
        self.assertEqual([count(), self.client.get("/visits").content], [1, b"2"])
        cache.invalidate("t")
        self.assertEqual([count(), count(), caches["default"].incr("n")], [2, 2, 2])

    def test_a_cluster_without_any_store_is_bypassed_until_it_has_the_store(self) -> None:
        first, *_ = self.enterContext(own_cluster())
        url = f"redis://{first['resp']}"
        cache = Cache(url, store=STORE)
        count = counter(cache)
        self.assertEqual([count(), count()], [1, 2])
        self.assertRegex(self.logs[0], "not cached.*no such store")
        self.assertRaisesRegex(redis.ResponseError, "no such store", cache.invalidate, "t")
        with redis.Redis.from_url(url) as admin:
            admin.execute_command("STORE", "CREATE", STORE)
        until(lambda: count() == count())

    def test_a_hung_node_costs_one_timeout(self) -> None:
        first, *_ = self.enterContext(own_cluster())
        cache = Cache(f"redis://{first['resp']}", socket_timeout=TIMEOUT)
        count = counter(cache)
        count()
        hang(first)
        # This outlasts the backoff, after which the hung node must not be tried again.
        deadline = time.monotonic() + TIMEOUT + 1.5
        while time.monotonic() < deadline:
            self.assertEqual(count(), 1)
            time.sleep(0.05)
        cache.invalidate("t")
        self.assertEqual([count(), count()], [2, 2])
        self.assertEqual(sum(f"{first['resp']} failed" in line for line in self.logs), 1, self.logs)

    def test_a_django_session_outlives_a_hung_node(self) -> None:
        first, *_ = self.enterContext(own_cluster())
        url = f"redis://{first['resp']}"
        site = test_django.backend(0, LOCATION=url, OPTIONS={"socket_timeout": TIMEOUT})
        self.enterContext(self.settings(CACHES={"sessions": site, "default": site}))
        self.assertEqual(self.client.get("/visits").content, b"1")
        hang(first)
        self.assertEqual([self.client.get("/visits").content for _ in range(2)], [b"2", b"3"])
        self.assertEqual(sum(f"{first['resp']} failed" in line for line in self.logs), 1, self.logs)

    def test_an_only_node_that_keeps_hanging_is_skipped_for_longer(self) -> None:
        count = counter(Cache(self.enterContext(dead_node(accepts=True)), socket_timeout=0.5))
        for pause in 0, 1.05, 1.05:
            time.sleep(pause)
            count()
        self.assertEqual(len(self.logs), 2, self.logs)

    def test_a_process_starts_while_its_first_nodes_are_down(self) -> None:
        urls = [self.enterContext(dead_node()), self.enterContext(dead_node()), NODES[1]]
        for number, location in enumerate([urls, ",".join(urls), "; ".join(urls)]):
            count = counter(Cache(location, store=STORE))
            self.assertEqual([count(), count()], [1, 1])
            self.assertTrue(HyperCache(location, {"OPTIONS": {"store": STORE}}).add(number, 1))

    def test_another_server_at_an_advertised_address_confirms_no_invalidation(self) -> None:
        first, second, _ = self.enterContext(
            own_cluster(f"--cluster-announce-port={urlsplit(NODES[0]).port}")
        )
        urls = [f"redis://{node['resp']}" for node in (first, second)]
        misled, listed, fixed = Cache(urls[0]), Cache(urls), Cache(urls[0], discover=False)
        for cache in misled, listed, fixed:
            cache.invalidate("t")
        os.kill(first["pid"], signal.SIGKILL)
        listed.invalidate("t")
        self.assertRaises(redis.ConnectionError, fixed.invalidate, "t")
        self.assertNotIn(urlsplit(NODES[0]).netloc, str(self.logs))
        self.assertRaises(redis.ConnectionError, misled.invalidate, "t")
        self.assertIn(urlsplit(NODES[0]).netloc, str(self.logs))

    def test_a_user_who_may_not_discover_is_served(self) -> None:
        default_store.execute_command("ACL", "SETUSER", "plain", "on", ">pw", "~*", "+@all", "-sentinel")
        count = counter(Cache(NODES[0], store=STORE, username="plain", password="pw"))
        self.assertEqual([count(), count(), len(self.logs)], [1, 1, 1])
        self.assertIn("discovery failed", self.logs[0])

    def test_only_idempotent_writes_are_repeated_after_a_lost_reply(self) -> None:
        for reply in b"", b"-INDOUBT unknown\r\n":
            store.flushdb()
            for trigger, write in [
                (b"NX", lambda cache: cache.add("n", 1)),
                (b"EVAL", lambda cache: cache.incr("n")),
                (b"RENAME", lambda cache: cache.incr_version("n")),
            ]:
                with faulty_node(trigger, reply, executes=True) as url:
                    cache = backend_behind(url, retry=Retry(NoBackoff(), 1))
                    self.assertRaisesRegex(redis.RedisError, "closed|INDOUBT", write, cache)
            self.assertEqual(store.get(":2:n"), b"2")
            with faulty_node(b"TAGS", reply, executes=False) as url:
                backend_behind(url).set("k", 1, tags=["t"])
            self.assertTrue(store.exists(":1:k"))
            with faulty_node(b"TAG.INVALIDATE", reply, executes=False) as url:
                backend_behind(url).invalidate("t")
            self.assertFalse(store.exists(":1:k"))

    def test_a_refused_increment_goes_to_the_next_node(self) -> None:
        store.set(":1:n", 0)
        for expected, code in enumerate([b"CLUSTERDOWN", b"TRYAGAIN", b"LOADING"], 1):
            with faulty_node(b"EVAL", b"-%s not now\r\n" % code, executes=False) as url:
                self.assertEqual(backend_behind(url).incr("n"), expected)
