"""The backend in Django, against a cluster. This module is also the site's URL configuration."""

import asyncio
import itertools
import uuid

import django
import redis
from django.conf import settings
from django.core.cache import CacheKeyWarning, cache, caches
from django.core.exceptions import ImproperlyConfigured
from django.http import HttpResponse
from django.template import Context, Template
from django.test import SimpleTestCase
from django.urls import path
from django.views.decorators.cache import cache_page
from hypercache.django import HyperCache
from support import NODES, PATIENCE, STORE, dead_node, default_store, elsewhere, stampede, store, until


def backend(node, **more):
    options = {"OPTIONS": {"store": STORE, "lease": 600, "wait": PATIENCE}, "KEY_PREFIX": "site"}
    return {"BACKEND": "hypercache.django.HyperCache", "LOCATION": NODES[node]} | options | more


settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    SESSION_CACHE_ALIAS="sessions",
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
    CACHES={
        "default": backend(0),
        "second": backend(1),
        "third": backend(2),
        "sessions": backend(1, KEY_PREFIX="site2"),
        "reversed": backend(0, KEY_PREFIX="own", KEY_FUNCTION=lambda key, prefix, version: key[::-1]),
        "stock": backend(0, BACKEND="django.core.cache.backends.redis.RedisCache", OPTIONS={"db": STORE}),
        "memory": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
    },
)
django.setup()


def visits(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(str(request.session["visits"]))


urlpatterns = [
    path("page", cache_page(600)(lambda _: HttpResponse(uuid.uuid4().hex))),
    path("visits", visits),
]

# Each call is made on a missing key, a number and None.
CALLS = [
    *[
        (name, "k", 5, *timeout)
        for name in ("add", "set", "get_or_set")
        for timeout in ([], [None], [0], [-1])
    ],
    *[("touch", "k", *timeout) for timeout in ([], [None], [0])],
    *[(name, "k") for name in ("get", "has_key", "delete", "incr_version", "decr_version")],
    *[(name, keys) for name in ("get_many", "delete_many") for keys in ([], ["k", "absent"])],
    *[("set_many", data, timeout) for data in ({}, {"k": True, 7: "1"}) for timeout in (0, 600)],
    ("get", "k", "fallback"),
    ("get_or_set", "k", lambda: None),
    ("set", "k", 1.5, 600, 2),
    ("clear",),
]
CASES = [
    *itertools.product([{}, {"k": 1}, {"k": None}], CALLS),
    *itertools.product([{}, {"k": 2**60}], [("incr", "k"), ("decr", "k", 3)]),
]


async def outcome(subject, before, name, *arguments):
    subject.clear()
    subject.set_many(before, None)
    try:
        result = getattr(subject, name)(*arguments)
        result = await result if asyncio.iscoroutine(result) else result
    except ValueError as error:
        result = type(error)
    return repr([result, [subject.get_many(["k", 7], version) for version in (0, 1, 2)]])


class Backend(SimpleTestCase):
    def setUp(self):
        store.flushdb()

    async def test_the_api_behaves_as_djangos_local_memory_cache(self):
        for before, (name, *arguments) in CASES:
            expected = await outcome(caches["memory"], before, name, *arguments)
            for method in name, f"a{name}":
                with self.subTest(before=before, method=method, arguments=arguments):
                    self.assertEqual(await outcome(cache, before, method, *arguments), expected)

    def test_timeouts(self):
        cache.set("k", 1)
        cache.incr("k")
        self.assertTrue(200 < store.ttl("site:1:k") <= 300)
        cache.touch("k", None)
        self.assertEqual(store.ttl("site:1:k"), -1)
        cache.touch("k", 0.05)
        until(lambda: "k" not in cache)

    def test_djangos_redis_backend_shares_the_entries(self):
        values = {"number": 1, "text": "1", "bytes": b"\xff", "nested": {"a": [None]}}
        for writer, reader in itertools.permutations([cache, caches["stock"]]):
            writer.set_many(values)
            self.assertEqual(reader.get_many(values), values)
        self.assertFalse(default_store.exists("site:1:number"))

    async def test_every_write_takes_tags_and_changes_keep_them(self):
        for name in "set", "add", "get_or_set":
            getattr(cache, name)(name, 1, tags=["t"])
            await getattr(cache, f"a{name}")(f"a{name}", 1, tags=["t"])
        await cache.aset_many({"x": 1, "y": 2}, tags=iter(["t"]))
        cache.set("kept", 1, tags=["u"])
        self.assertEqual(sorted(await asyncio.gather(*(cache.aincr("x") for _ in range(3)))), [2, 3, 4])
        cache.incr_version("y")
        cache.touch("set", None)
        self.assertEqual(len(store.keys()), 9)
        await caches["second"].ainvalidate("t")
        self.assertEqual(store.keys(), [b"site:1:kept"])

    def test_clear_takes_only_its_prefix(self):
        store.set("queue", 1)
        for alias in "default", "sessions", "reversed":
            caches[alias].set("key", 1, version=4)
        cache.clear()
        self.assertCountEqual(store.keys(), [b"queue", b"site2:4:key", b"own:yek"])
        caches["reversed"].clear()
        self.assertCountEqual(store.keys(), [b"queue", b"site2:4:key"])

    def test_a_stampede_on_three_nodes_loads_once(self):
        aliases = ["default", "second", "third"]
        result = stampede(60, lambda number, load: caches[aliases[number % 3]].get_or_set("k", load))
        self.assertEqual(result, ({"loaded"}, 1))

    async def test_an_async_stampede_loads_once(self):
        count = itertools.count(1)
        calls = (cache.aget_or_set("k", lambda: asyncio.sleep(0.05, next(count))) for _ in range(30))
        self.assertEqual([set(await asyncio.gather(*calls)), next(count)], [{1}, 2])

    def test_a_slow_load_loses_to_whatever_happened_meanwhile(self):
        other = caches["second"]
        for drop in lambda: other.invalidate("t"), lambda: other.delete("k"), other.clear:
            self.assertEqual(cache.get_or_set("k", lambda drop=drop: drop() or "old", tags=["t"]), "old")
            self.assertNotIn("k", cache)
        self.assertEqual(cache.get_or_set("k", lambda: other.set("k", "new") or "old"), "new")

    def test_only_get_or_set_serves_stale_values(self):
        cache.get_or_set("k", "old", 0.05, stale=600)
        until(lambda: cache.get("k") is None)
        self.assertEqual(
            cache.get_or_set("k", lambda: [elsewhere(cache.get_or_set, "k", self.fail)]), ["old"]
        )

    def test_a_failed_refresh_serves_the_stale_value(self) -> None:
        cache.get_or_set("k", "old", 0.05, stale=600)
        until(lambda: cache.get("k") is None)
        with self.assertLogs("hypercache"):
            self.assertEqual(cache.get_or_set("k", lambda: 1 / 0), "old")

    def test_cache_page(self):
        first = self.client.get("/page").content
        self.assertEqual(self.client.get("/page").content, first)
        caches["second"].clear()
        self.assertNotEqual(self.client.get("/page").content, first)

    def test_sessions(self):
        self.assertEqual(self.client.get("/visits").content, b"1")
        cache.clear()
        self.assertEqual(self.client.get("/visits").content, b"2")
        self.client.session.flush()
        self.assertEqual(self.client.get("/visits").content, b"1")

    def test_template_fragments(self):
        template = Template("{% load cache %}{% cache 600 box user %}{{ text }}{% endcache %}")
        contexts = [Context({"user": user, "text": text}) for user, text in [(1, "a"), (1, "b"), (2, "c")]]
        self.assertEqual([template.render(context) for context in contexts], ["a", "a", "c"])

    def test_new_threads_reuse_connections(self):
        cache.get("k")
        before = default_store.info("stats")["total_connections_received"]
        elsewhere(lambda: caches["default"].get("k"))
        self.assertEqual(default_store.info("stats")["total_connections_received"], before)

    def test_failures_raise_as_in_djangos_backends(self):
        with dead_node() as url:
            self.assertRaises(redis.ConnectionError, HyperCache(url, {}).get_or_set, "k", 1)
        self.assertRaises(ImproperlyConfigured, HyperCache, "localhost:6379", {})
        self.assertRaises(redis.ResponseError, cache.set, "k", 1, tags=["t" * 1025])
        self.assertWarns(CacheKeyWarning, cache.get, "with space")
