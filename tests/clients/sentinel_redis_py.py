"""redis-py configured for Sentinel.

Arguments: the usual RESP ports of two nodes of a cluster.
The first node is killed after the first check; then standard input is closed.
"""

import sys

import redis
from checks import HOST, check, eventually
from redis.backoff import NoBackoff
from redis.retry import Retry

SECONDS_MAX = 30

through, beside = map(int, sys.argv[1:3])
sentinels = [(HOST, through), (HOST, beside)]
sentinel = redis.Sentinel(sentinels, sentinel_kwargs={"retry": Retry(NoBackoff(), 0)})
master = sentinel.master_for("mymaster")


def reads():
    try:
        return master.get("sentinel:py") == b"kept"
    except redis.RedisError as error:
        print(error, file=sys.stderr)
        return False


master.set("sentinel:py", "kept")
seen = master.info("server")["tcp_port"], sentinel.slave_for("mymaster").get("sentinel:py")
check("it finds a master and a replica", seen == (through, b"kept"), seen)
sys.stdin.read()
check("it reads after the loss of its node", eventually(reads, SECONDS_MAX))
check("from the next node", master.info("server")["tcp_port"] == beside)
