"""redis_exporter for Prometheus: one scrape of a node shows the server, its commands and its keys.

Arguments: the RESP port to connect to, and the RESP port of another node of the same cluster.
Prints one line per check; the exit code is non-zero when one fails.
"""

import re
import socket
import subprocess
import sys
import urllib.request

import redis

from checks import HOST, check, eventually

SECONDS_MAX = 10
through, beside = map(int, sys.argv[1:3])


def free_port():
    with socket.socket() as probe:
        probe.bind((HOST, 0))
        return probe.getsockname()[1]


def scrape(port):
    """The metrics by name and labels; nothing while the exporter does not listen yet."""
    try:
        with urllib.request.urlopen(f"http://{HOST}:{port}/metrics", timeout=SECONDS_MAX) as response:
            text = response.read().decode()
    except OSError:
        return {}
    lines = (line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#"))
    return {name: float(value) for name, value in lines}


other = redis.Redis(HOST, beside)
other.delete("exported:list")
other.rpush("exported:list", 1, 2, 3)
# So many that every node has some of them.
other.mset({f"many:{number}": number for number in range(100)})
other.set("exported:text", "hello")
port = free_port()
command = ["prometheus-redis-exporter", "-redis.addr", f"redis://{HOST}:{through}"]
command += ["-web.listen-address", f"{HOST}:{port}", "-check-keys", "exported:*", "-export-client-list"]
exporter = subprocess.Popen(command, stdout=sys.stderr)
try:
    eventually(lambda: scrape(port), SECONDS_MAX)
    metrics = scrape(port)
finally:
    exporter.terminate()
    exporter.wait(timeout=SECONDS_MAX)

failures = {name: value for name, value in metrics.items() if "scrape_error" in name and value}
check("the server is up", metrics.get("redis_up") == 1, failures)
check("no part of the scrape failed", metrics.get("redis_exporter_last_scrape_error{err=\"\"}") == 0, failures)
about = next((name for name in metrics if name.startswith("redis_instance_info")), "")
check("which version", re.search(r'redis_version="8\.6\.\d+"', about), about)
check("keys by database", metrics.get('redis_db_keys{db="db0"}', 0) >= 1, sorted(metrics)[:20])
check("calls by command", metrics.get('redis_commands_total{cmd="ping"}', 0) >= 1)
check("the length of a list", metrics.get('redis_key_size{db="db0",key="exported:list"}') == 3)
check("the length of a text", metrics.get('redis_key_size{db="db0",key="exported:text"}') == 5)
check("clients", any(name.startswith("redis_connected_client") for name in metrics))
