"""`@cached` against a cluster."""

import asyncio
import dataclasses
import inspect
import itertools
import json
import os
import subprocess
import sys
import time
import unittest
from datetime import UTC, date, datetime
from decimal import Decimal
from http import HTTPStatus
from importlib import resources

import redis
from hypercache import Cache, cached
from support import NODES, PATIENCE, STORE, dead_node, default_store, elsewhere, stampede, store, until

caches = [Cache(url, store=STORE, lease=600, wait=PATIENCE, max_connections=4) for url in NODES]
cache, other_node, _ = caches


def counter(on=cache, **options):
    """A cached function that returns how often it has run."""
    count = itertools.count(1)
    return cached(on, **{"ttl": 600, "name": "counter"} | options)(lambda item=0, page=1: next(count))


def loader(on=cache, **options):
    """A cached function with the one key cached:loader:k, whose argument loads the value."""
    return cached(on, **{"ttl": 600, "name": "loader", "key": "k"} | options)(lambda load: load())


def lease_is_free(key):
    return store.execute_command("CACHE.GET", key)[2] is not None


class Functions(unittest.TestCase):
    def setUp(self):
        store.flushdb()

    def test_results_are_shared_in_the_store_with_their_ttl_even_none(self):
        self.assertIsNone(loader()(lambda: None))
        self.assertIsNone(loader(other_node)(self.fail))
        self.assertTrue(500 < store.ttl("cached:loader:k") <= 600)
        self.assertFalse(default_store.exists("cached:loader:k"))

    def test_results_expire_unless_ttl_is_none(self):
        count = counter(ttl=0.05)
        until(lambda: count() == 2)
        loader(ttl=None)(int)
        self.assertEqual(store.ttl("cached:loader:k"), -1)

    def test_equal_calls_share_a_key(self):
        count = counter()
        self.assertEqual([count(), count(0), count(page=1, item=0)], [1, 1, 1])
        self.assertEqual(count({"a": 1, "b": 2}), count({"b": 2, "a": 1}))

    def test_different_calls_do_not(self):
        point = dataclasses.make_dataclass("Point", ["x"])
        values = [1, 1.0, True, "1", b"1", None, "None", [1], (1,), {1}, {1: 1}, {"1": 1}, [1, 2], [2, 1]]
        values += [Decimal(1), 200, HTTPStatus.OK, date(2020, 1, 1), datetime(2020, 1, 1, tzinfo=UTC)]
        values += [point(1), point(2), point, "\ud800"]
        count = counter()
        self.assertEqual([count(value) for value in values * 2], [*range(1, len(values) + 1)] * 2)

    def test_keys_are_the_same_in_another_process(self):
        counter()(set("abcdefgh"))
        program = f"""from hypercache import *
print(cached(Cache({NODES[1]!r}, store={STORE!r}), ttl=9, name="counter")(lambda item, page=1: 0)(
    set("abcdefgh")))"""
        environment = os.environ | {"PYTHONHASHSEED": "7"}
        self.assertEqual(subprocess.check_output([sys.executable, "-c", program], env=environment), b"1\n")

    def test_tags_come_from_arguments(self):
        for name, tags in [("a", ["item:{item}"]), ("b", lambda item, page: [f"item:{item}"])]:
            count = counter(name=name, tags=tags)
            self.assertEqual([count(1), count(1, 2), count(2)], [1, 2, 3])
            other_node.invalidate("item:1", "STALE", "5")
            self.assertEqual([count(1), count(1, 2), count(2)], [4, 5, 3])

    def test_forget_drops_a_call_and_clear_a_function(self):
        count, namesake = counter(), counter(name="counter2")
        self.assertEqual([count(1), count(2), namesake()], [1, 2, 1])
        other_node.forget(count, item=1)
        self.assertEqual([count(1), count(2)], [3, 2])
        other_node.clear(count)
        self.assertEqual([count(1), count(2), namesake()], [4, 5, 1])

    def test_methods_work_and_keep_their_signature(self):
        class Shop:
            id, stock = 7, 1

            @cached(cache, ttl=600, key=lambda self, item: (self.id, item))
            def count(self, item: str) -> int:
                return self.stock

        shop = Shop()
        shop.count("tea")
        shop.stock = 2
        self.assertEqual(shop.count("tea"), 1)
        cache.forget(shop.count, "tea")
        self.assertEqual(shop.count("tea"), 2)
        self.assertEqual(str(inspect.signature(shop.count)), "(item: str) -> int")
        self.assertTrue(resources.files("hypercache").joinpath("py.typed").is_file())

    def test_a_stampede_with_more_callers_than_connections_loads_once(self):
        self.assertEqual(stampede(60, lambda number, load: loader(caches[number % 3])(load)), ({"loaded"}, 1))

    def test_a_slow_load_cannot_put_old_data_back(self):
        get = loader(tags=["t"])
        for drop in lambda: cache.invalidate("t"), lambda: cache.forget(get, None), lambda: cache.clear(get):
            self.assertEqual(get(lambda drop=drop: drop() or "old"), "old")
            self.assertEqual(get(lambda: "new"), "new")
            drop()

    def assert_others_get_the_old_value_during_a_refresh(self, get):
        self.assertEqual(get(lambda: f"new after {elsewhere(get, self.fail)}"), "new after old")
        self.assertEqual(loader()(self.fail), "new after old")

    def test_stale_after_expiry(self):
        loader(ttl=0.05, stale=600)(lambda: "old")
        until(lambda: store.get("cached:loader:k") is None)
        self.assert_others_get_the_old_value_during_a_refresh(loader())

    def test_stale_after_invalidation(self):
        loader(tags=["t"])(lambda: "old")
        other_node.invalidate("t", stale=600)
        self.assert_others_get_the_old_value_during_a_refresh(loader())

    def test_early(self):
        loader(ttl=100)(lambda: "old")
        self.assertEqual(loader(early=1)(self.fail), "old")
        self.assert_others_get_the_old_value_during_a_refresh(loader(early=100))

    def test_a_failed_refresh_serves_the_old_value_but_not_to_another_load(self) -> None:
        get = loader(tags=["t"], early=100)
        loader(tags=["t"], ttl=100)(lambda: "old")
        for _ in "early", "stale":
            with self.assertLogs("hypercache") as logs:
                self.assertEqual(get(lambda: 1 / 0), "old")
            self.assertIn("ZeroDivisionError", logs.output[0])
            cache.invalidate("t", stale=600)
        self.assertRaises(ZeroDivisionError, loader(name="outer"), lambda: get(lambda: 1 / 0))
        self.assertRaises(SystemExit, get, sys.exit)
        cache.invalidate("t")
        self.assertRaises(ZeroDivisionError, get, lambda: 1 / 0)

    def test_nothing_fresh_is_made_of_a_stale_value_and_waiting_ends(self):
        inner = counter(Cache(NODES[0], store=STORE, wait=0.02), key="k", tags=["t"])
        inner()
        cache.invalidate("t", stale=600)
        store.execute_command("CACHE.GET", "cached:counter:k", "LEASE", 600_000)
        self.assertEqual([inner(), loader()(inner), inner()], [1, 2, 1])

    def test_a_dead_holder_costs_its_lease(self):
        store.execute_command("CACHE.GET", "cached:loader:k", "LEASE", 100)
        self.assertEqual([loader()(lambda: 1), loader()(self.fail)], [1, 1])

    def test_every_failure_releases_the_lease(self):
        for error, get, load in [
            (ZeroDivisionError, loader(), lambda: 1 / 0),
            (SystemExit, loader(), sys.exit),
            (TypeError, loader(), lambda: sys.stdout),
            (redis.ResponseError, loader(tags=["t" * 1025]), int),
        ]:
            self.assertRaises(error, get, load)
            self.assertTrue(lease_is_free("cached:loader:k"), error)
            store.delete("cached:loader:k")

    def test_a_value_of_another_serializer_is_replaced(self):
        loader()(lambda: "pickled")
        with self.assertLogs("hypercache"):
            self.assertEqual(loader(Cache(NODES[0], store=STORE, serializer=json))(lambda: [1]), [1])
        self.assertEqual(store.get("cached:loader:k"), b"[1]")

    def test_an_outage_is_a_logged_miss_but_fails_an_invalidation(self):
        for accepts, error in (False, redis.ConnectionError), (True, redis.TimeoutError):
            with dead_node(accepts=accepts) as url, self.assertLogs("hypercache"):
                down = Cache(url, socket_timeout=0.05)
                count = counter(down)
                self.assertEqual([count(), count()], [1, 2])
                self.assertRaises(error, down.invalidate, "t")
                self.assertRaises(error, down.forget, count)

    def test_a_store_that_is_created_again_is_used(self):
        count = counter(Cache(NODES[0], store="again"))
        for expected in (1, 2):
            default_store.execute_command("STORE", "CREATE", "again")
            self.assertEqual([count(), count()], [expected, expected])
            default_store.execute_command("STORE", "DROP", "again")

    def test_without_its_store_a_function_runs_uncached_until_the_store_is_back(self) -> None:
        self.check_without_store(Cache(NODES[0], store="late"))

    def test_a_user_who_is_bound_to_a_missing_store_runs_uncached(self) -> None:
        default_store.execute_command("ACL", "SETUSER", "bound", "on", ">secret", "~*", "+@all", "db=late")
        self.addCleanup(default_store.acl_deluser, "bound")
        self.check_without_store(Cache(NODES[0], username="bound", password="secret"))

    def check_without_store(self, late: Cache) -> None:
        count = counter(late)
        for _ in "never created", "dropped":
            with self.assertLogs("hypercache") as logs:
                self.assertLess(count(), count())
            self.assertRegex(logs.output[-1], "not cached.*no such store")
            default_store.execute_command("STORE", "CREATE", "late")
            until(lambda: count() == count())
            default_store.execute_command("STORE", "DROP", "late")

    def test_without_enough_replicas_a_function_runs_uncached_but_an_invalidation_fails(self) -> None:
        count = counter()
        self.addCleanup(default_store.config_set, "min-replicas-to-write", 0)
        default_store.config_set("min-replicas-to-write", len(NODES))
        started = time.monotonic()
        with self.assertLogs("hypercache") as logs:
            self.assertEqual([count(), count()], [1, 2])
        self.assertRegex(logs.output[0], "not cached.*NOREPLICAS")
        self.assertLess(time.monotonic() - started, PATIENCE, "it waited for a lease that nobody can fill")
        self.assertRaisesRegex(redis.ResponseError, "NOREPLICAS", cache.invalidate, "t")

    def test_mistakes_are_named(self):
        cycle = []
        cycle.append(cycle)
        no_store = Cache(NODES[0], store="absent")
        for message, mistake in [
            ("no such store", lambda: no_store.invalidate("t")),
            ("no such store", lambda: no_store.invalidate("t")),
            ("password", counter(Cache(NODES[0], username="nobody", password="wrong"))),
            ("not both", lambda: Cache(f"{NODES[0]}/3", store=STORE)),
            ("one or more URLs", lambda: Cache([])),
            ("same database", lambda: Cache([NODES[0], f"{NODES[1]}/3"])),
            ("ttl must be", lambda: counter(ttl=0)),
            ("stale must be", lambda: counter(stale=-1)),
            ("need a time to live", lambda: counter(ttl=None, stale=1)),
            ("less than the time to live", lambda: counter(early=600)),
            ("not one string", lambda: counter(tags="users")),
            ("must be a string", lambda: cache.invalidate(["t"])),
            ("not a parameter", lambda: counter(tags=["{user}"])),
            ("give @cached a name", lambda: counter(name=None)),
            ("generator", lambda: cached(cache, ttl=1)(lambda: (yield))),
            ("no stable cache key", lambda: counter()(object())),
            ("nested more than", lambda: counter()(cycle)),
            ("not decorated", lambda: cache.forget(print)),
        ]:
            with self.subTest(message):
                self.assertRaisesRegex(Exception, message, mistake)


@cached(cache, ttl=600, name="async", key="k", tags=["t"])
async def aloader(load):
    return await load()


class Coroutines(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        store.flushdb()

    async def test_a_stampede_loads_once_after_each_invalidation(self):
        asyncio.get_running_loop().set_debug(False)
        count = itertools.count(1)

        async def results():
            calls = (aloader(lambda: asyncio.sleep(0.05, next(count))) for _ in range(50))
            return set(await asyncio.gather(*calls))

        self.assertTrue(inspect.iscoroutinefunction(aloader))
        self.assertEqual([await results(), await results()], [{1}, {1}])
        await other_node.ainvalidate("t")
        self.assertEqual(await results(), {2})
        await other_node.aforget(aloader, None)
        self.assertEqual(await results(), {3})
        await other_node.aclear(aloader)
        self.assertEqual(await results(), {4})

    async def test_an_exception_releases_the_lease(self):
        with self.assertRaises(ZeroDivisionError):
            await aloader(lambda: 1 / 0)
        self.assertTrue(lease_is_free("cached:async:k"))

    async def test_a_failed_refresh_serves_the_stale_value_and_releases_the_lease(self) -> None:
        await aloader(lambda: asyncio.sleep(0, "old"))
        await cache.ainvalidate("t", stale=600)
        with self.assertLogs("hypercache"):
            self.assertEqual(await aloader(lambda: 1 / 0), "old")
        self.assertTrue(lease_is_free("cached:async:k"))

    async def test_cancellation_releases_the_lease(self):
        loading = asyncio.Event()
        task = asyncio.create_task(aloader(lambda: loading.set() or asyncio.Future()))
        await asyncio.wait_for(loading.wait(), PATIENCE)
        task.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await task
        self.assertTrue(lease_is_free("cached:async:k"))
