"""valkey-glide as a plain client and as a cluster client, on nodes with shard ports.

Arguments: the usual RESP ports of two nodes of a cluster.
"""

import sys

import glide_sync as glide
from checks import HOST, check

TIMEOUT_MS = 10_000
LIBRARY = "#!lua name=glide\nredis.register_function('read', function(k) return redis.call('GET', k[1]) end)"
KEYS = [f"glide:{index:03}".encode() for index in range(200)]


def exercise(name, client, batch):
    client.mset({key: key for key in KEYS})
    check(f"{name}: MSET and MGET", client.mget(KEYS) == KEYS)
    check(f"{name}: DBSIZE", client.dbsize() == len(KEYS), client.dbsize())
    batch.hset("{g}hash", {"a": "1"}).hgetall("{g}hash").rpush("{g}list", ["x"])
    results = client.exec(batch, raise_on_error=True)
    check(f"{name}: a transaction", results == [1, {b"a": b"1"}, 1], results)
    check(f"{name}: BLPOP", client.blpop(["{g}list"], 1) == [b"{g}list", b"x"])
    script = glide.Script("return redis.call('DEL', KEYS[1])")
    check(f"{name}: a script", client.invoke_script(script, keys=["{g}hash"]) == 1)
    check(f"{name}: FUNCTION LOAD", client.function_load(LIBRARY) == b"glide")
    check(f"{name}: FCALL", all(client.fcall("read", [key]) == key for key in KEYS[:20]))
    check(f"{name}: FUNCTION DELETE", client.function_delete("glide") == "OK")


seeds = [glide.NodeAddress(HOST, int(sys.argv[1]))]
plain = glide.GlideClient.create(glide.GlideClientConfiguration(seeds, request_timeout=TIMEOUT_MS))
plain.flushall()
exercise("plain", plain, glide.Batch(is_atomic=True))
configuration = glide.GlideClusterClientConfiguration(seeds, request_timeout=TIMEOUT_MS)
cluster = glide.GlideClusterClient.create(configuration)
exercise("cluster", cluster, glide.ClusterBatch(is_atomic=True))
cursor, found = glide.ClusterScanCursor(), []
while not cursor.is_finished():
    cursor, page = cluster.scan(cursor)
    found += page
check("cluster: a scan finds each key once", sorted(found) == KEYS, len(found))
plain.close()
cluster.close()
