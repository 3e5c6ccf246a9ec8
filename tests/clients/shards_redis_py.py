"""redis-py's cluster client on nodes with shard ports.

Arguments: the usual RESP ports of two nodes of a cluster.
"""

import sys

import redis
from checks import HOST, check

LIBRARY = "#!lua name=py\nredis.register_function('py', function(keys) return keys[1] end)"
KEYS = [f"py:{index:03}".encode() for index in range(200)]

through, beside = map(int, sys.argv[1:3])
cluster, plain = redis.RedisCluster(HOST, through), redis.Redis(HOST, beside)
ports = {node.port for node in cluster.get_primaries()}
check("it moves to the shard ports", len(ports) == 3 and not ports & {through, beside}, ports)
cluster.flushall()
cluster.mset_nonatomic({key: key for key in KEYS})
check("a plain client reads all keys", plain.mget(KEYS) == KEYS)
check("SCAN finds each key once", sorted(cluster.scan_iter()) == KEYS)
check("KEYS", sorted(cluster.keys(target_nodes=cluster.PRIMARIES)) == KEYS)
check("DBSIZE", cluster.dbsize(target_nodes=cluster.PRIMARIES) == len(KEYS))
cursor, found = None, []
while cursor != b"0":
    node = cluster.get_node_from_key(cursor or "0")
    cursor, page = node.redis_connection.execute_command("CLUSTERSCAN", cursor or "0")
    found += page
check("CLUSTERSCAN", sorted(found) == KEYS, len(found))
cluster.function_load(LIBRARY)
check("a function is loaded", all(cluster.fcall("py", 1, key) == key for key in KEYS[:20]))
cluster.function_delete("py")
check("and deleted", not plain.function_list("py"))
