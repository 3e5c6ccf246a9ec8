"""redis-py's JSON client through one node of a cluster, in RESP2 and RESP3.

Arguments: the RESP port to connect to, and that of another node of the same cluster.
Prints one line per check; the exit code is non-zero when one fails.
"""

import sys

import redis

DOCUMENT = {"name": "Zoë", "n": 1, "on": True, "tags": ["a"], "sub": {"n": 2.5}}


def check(name, seen, expected):
    if seen != expected:
        print(f"FAIL {name}: {seen!r}")
        sys.exit(1)
    print(f"ok {name}")


def one_key(json, other, key, protocol):
    check("set", json.set(key, "$", DOCUMENT), True)
    check("set if missing", json.set(key, "$.n", 0, nx=True), None)
    check("get through another node", other.get(key), DOCUMENT)
    check("get of two paths", json.get(key, ".n", ".on"), {".n": 1, ".on": True})
    check("filter", json.get(key, "$[?(@.n > 2)]"), [{"n": 2.5}])
    types = ["integer", "number"]
    check("type", json.type(key, "$..n"), types if protocol == 2 else [types])
    check("numincrby", json.numincrby(key, "$..n", 2), [3, 4.5])
    check("toggle", json.toggle(key, ".on"), False)
    check("strappend", json.strappend(key, "!", "$.name"), [5])
    check("strlen", json.strlen(key, ".name"), 5)
    check("arrappend", json.arrappend(key, "$.tags", "b", {"c": None}), [3])
    check("arrinsert", json.arrinsert(key, ".tags", 0, 7), 4)
    check("arrindex", json.arrindex(key, "$.tags", "b"), [2])
    check("arrpop", json.arrpop(key, ".tags"), {"c": None})
    check("arrtrim", json.arrtrim(key, "$.tags", 0, 1), [2])
    check("arrlen", json.arrlen(key, ".tags"), 2)
    check("resp", json.resp(key, ".tags"), ["[", 7, "a"])
    check("merge", json.merge(key, "$", {"on": None, "sub": {"m": 1}}), True)
    check("objkeys", json.objkeys(key), ["name", "n", "tags", "sub"])
    check("objlen", json.objlen(key, "$.sub"), [2])
    check("debug", json.debug("MEMORY", key) > 0, True)
    check("clear", json.clear(key, "$.tags"), 1)
    check("delete", json.delete(key, "$..n"), 2)
    check("result", other.get(key), {"name": "Zoë!", "tags": [], "sub": {"m": 1}})
    check("forget", json.forget(key), 1)


def many_keys(json, other, base):
    keys = [f"{base}:{number}" for number in range(12)]
    check("mset", json.mset([(key, "$", {"keys": [key]}) for key in keys]), True)
    check("mget", other.mget([*keys, base], ".keys[0]"), [*keys, None])
    transaction = json.pipeline()
    for key in keys:
        transaction.arrappend(key, "$.keys", 1)
    check("transaction", transaction.execute(), [[2]] * len(keys))


def main():
    ports = [int(port) for port in sys.argv[1:3]]
    for protocol in (2, 3):
        options = {"host": "127.0.0.1", "protocol": protocol, "decode_responses": True}
        json, other = (redis.Redis(port=port, **options).json() for port in ports)
        base = f"redis-py:json:{ports[0]}:{protocol}"
        one_key(json, other, base, protocol)
        many_keys(json, other, base)
        cluster = redis.RedisCluster(port=ports[0], **options)
        one_key(cluster.json(), other, base, protocol)


if __name__ == "__main__":
    main()
