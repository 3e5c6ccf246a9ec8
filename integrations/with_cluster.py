"""Runs a command against a new cluster of three nodes: with_cluster.py SERVER COMMAND...

The command finds the nodes' URLs in HYPERCACHE_NODES, separated by commas.

A test that kills nodes or needs other flags starts its own cluster: it runs the JSON list in OWN_CLUSTER,
followed by flags for the servers. That prints the nodes as a line of JSON, and ends them when its standard
input is closed. The flag --tls adds TLS ports with a self-signed certificate.
"""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

NODES = 3
START_SECONDS = 60
# A busy machine must not cause a failover, which would void the tests' leases.
NO_FAILOVER = ["--lease-ms=10000", "--gossip-suspicion-ms=10000"]
LISTENS = re.compile(r"RESP (?P<resp>\S+), .*http://(?P<http>\S+)/, gossip (?P<gossip>[\d.:]+)\s")


def is_ready(address):
    with closing(HTTPConnection(address, timeout=START_SECONDS)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200


def start(stack, server, directory, more_flags):
    """Returns the addresses and the process id of a node once it is ready."""
    log = directory.with_suffix(".log")
    flags = ["--port=0", "--http-port=0", "--gossip-port=0", "--io-threads=1", "--partitions=16"]
    command = [server, "server", "--dir", directory, "--node-id", directory.name, *flags, *more_flags]
    with log.open("w") as output:
        process = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
    stack.callback(process.kill)
    deadline = time.monotonic() + START_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        if (addresses := LISTENS.search(log.read_text())) and is_ready(addresses["http"]):
            return addresses.groupdict() | {"pid": process.pid}
        time.sleep(0.05)
    sys.exit(f"{directory.name} did not become ready:\n{log.read_text()}")


def tls_flags(certificate: Path) -> list[str]:
    key = certificate.with_suffix(".key")
    command = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    command += ["-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    return [f"--tls-cert-file={certificate}", f"--tls-key-file={key}", "--tls-auth-clients=no"]


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [server.getsockname()[1] for server in servers]


def start_cluster(stack: ExitStack, server: str, root: str, flags: list[str]) -> list[dict[str, str | int]]:
    certificate, has_tls = Path(root, "certificate.pem"), "--tls" in flags
    if has_tls:
        flags = [flag for flag in flags if flag != "--tls"] + tls_flags(certificate)
    nodes = []
    for number in range(NODES):
        own_flags, tls = ["--join", nodes[0]["gossip"]] if nodes else [], {}
        if has_tls:
            port, tls_port = free_ports(2)
            own_flags += [f"--port={port}", f"--tls-port={tls_port}"]
            tls = {"tls": f"127.0.0.1:{tls_port}", "certificate": str(certificate)}
        nodes.append(start(stack, server, Path(root, f"node-{number}"), flags + own_flags) | tls)
    return nodes


def main(server, *command):
    with tempfile.TemporaryDirectory(prefix="hypercache-") as root, ExitStack() as stack:
        if command[0] == "--own":
            # The servers would read this variable as a directive.
            os.environ.pop("HYPERCACHE_NODES", None)
            print(json.dumps(start_cluster(stack, server, root, list(command[1:]))), flush=True)
            sys.stdin.read()
            return 0
        urls = ",".join(f"redis://{node['resp']}" for node in start_cluster(stack, server, root, NO_FAILOVER))
        own = json.dumps([sys.executable, __file__, server, "--own"])
        return subprocess.call(command, env=os.environ | {"HYPERCACHE_NODES": urls, "OWN_CLUSTER": own})


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 2 else __doc__)
