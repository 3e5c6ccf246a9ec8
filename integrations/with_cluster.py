"""Runs a command against a new cluster of three nodes: with_cluster.py SERVER COMMAND...

The command finds the nodes' URLs in HYPERCACHE_NODES, separated by commas.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

NODES = 3
START_SECONDS = 60
LISTENS = re.compile(r"RESP (?P<resp>\S+), .*http://(?P<http>\S+)/, gossip (?P<gossip>[\d.:]+)\s")


def is_ready(address):
    with closing(HTTPConnection(address, timeout=START_SECONDS)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200


def start(stack, server, directory, join):
    """Returns the addresses of a node once it is ready."""
    log = directory.with_suffix(".log")
    flags = ["--port=0", "--http-port=0", "--gossip-port=0", "--io-threads=1", "--partitions=16"]
    # A busy machine must not cause a failover, which would void the tests' leases.
    flags += ["--lease-ms=10000", "--gossip-suspicion-ms=10000"]
    command = [server, "server", "--dir", directory, "--node-id", directory.name, *flags, *join]
    with log.open("w") as output:
        process = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
    stack.callback(process.kill)
    deadline = time.monotonic() + START_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        if (addresses := LISTENS.search(log.read_text())) and is_ready(addresses["http"]):
            return addresses
        time.sleep(0.05)
    sys.exit(f"{directory.name} did not become ready:\n{log.read_text()}")


def main(server, *command):
    with tempfile.TemporaryDirectory(prefix="hypercache-") as root, ExitStack() as stack:
        nodes = []
        for number in range(NODES):
            join = ["--join", nodes[0]["gossip"]] if nodes else []
            nodes.append(start(stack, server, Path(root, f"node-{number}"), join))
        urls = ",".join(f"redis://{node['resp']}" for node in nodes)
        return subprocess.call(command, env=os.environ | {"HYPERCACHE_NODES": urls})


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 2 else __doc__)
