"""Runs the set-ups of docs/use/clients.md, as they are written there, while their node is killed or hangs.

Each must write without an error, and into the store of its user: before the failure, after it, and from a
process that starts while the node is down. `cargo xtask setup` installs the libraries.
"""

import argparse
import json
import os
import re
import select
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import redis

ROOT = Path(__file__).resolve().parents[2]
REPLY_SECONDS_MAX = 60

# Each program sets the key on each line of its input to the `tcp_port:N` of its node, and then prints a line.
PYTHON = """import sys
SET_UP
for line in sys.stdin:
    port = retrying(client.info)["tcp_port"]
    print(retrying(lambda: client.set(line.strip(), f"tcp_port:{port}")), flush=True)
"""
NODE = """import { createInterface } from "node:readline";
SET_UP
for await (const key of createInterface(process.stdin)) {
  console.log(await client.set(key, await client.info("server")));
}
"""
RUBY = """require "active_support/all"
config = ActiveSupport::OrderedOptions.new
SET_UP
cache = ActiveSupport::Cache.lookup_store(config.cache_store)
$stdout.sync = true
$stdin.each_line(chomp: true) do |key|
  cache.write(key, "") or abort "the write failed"
  puts cache.write(key, "tcp_port:#{cache.redis.with(&:info)['tcp_port']}", raw: true)
end
"""
PHP = """<?php
SET_UP
while ($key = fgets(STDIN)) {
    echo with_cache(fn ($redis) => $redis->set(trim($key), $redis->rawCommand('INFO', 'server'))), PHP_EOL;
}
"""
RUST = """SET_UP
fn main() -> RedisResult<()> {
    let mut kept = None;
    for key in std::io::stdin().lines() {
        let info: String = query(&mut kept, redis::cmd("INFO").arg("server"))?;
        println!("{}", query::<String>(&mut kept, redis::cmd("SET").arg(key?).arg(info))?);
    }
    Ok(())
}
"""
CARGO_TOML = """package = { name = "set-up", edition = "2024" }
bin = [{ name = "set-up", path = "main.rs" }]
dependencies = { redis = { version = "=1.8.5", default-features = false } }
"""
# By heading: the interpreter, the file and the program.
CLIENTS = {
    "redis-py": (sys.executable, "main.py", PYTHON),
    "ioredis": ("node", "ioredis.mjs", NODE),
    "node-redis": ("node", "node-redis.mjs", NODE),
    "Rails": ("ruby", "main.rb", RUBY),
    "phpredis": ("php", "main.php", PHP),
    "redis-rs": (None, "main.rs", RUST),
}


def example(heading):
    section = (ROOT / "docs/use/clients.md").read_text().split(f"### {heading}\n")[1]
    return re.search(r"```\w+\n(.*?)```", section, re.DOTALL)[1]


def prepare(directory, name, ports):
    """Writes a client's program with the addresses of these nodes, and returns the command that runs it."""
    interpreter, file, program = CLIENTS[name]
    set_up = example(name)
    for number, port in enumerate(ports, 1):
        set_up, count = re.subn(rf"cache-{number}(\D+)6379", rf"127.0.0.1\g<1>{port}", set_up)
        assert count == 1, f"{name} must list cache-{number} with its port"
    (directory / file).write_text(program.replace("SET_UP", set_up))
    if interpreter:
        return [interpreter, directory / file]
    (directory / "Cargo.toml").write_text(CARGO_TOML)
    target = ROOT / "target/client-set-up"
    subprocess.run(["cargo", "build", "--quiet", "--target-dir", target], cwd=directory, check=True)
    return [target / "debug/set-up"]


def start(stack, command):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    return stack.enter_context(subprocess.Popen(command, bufsize=0, **pipes))


def start_clients(stack, commands):
    clients = {}
    for name, command in commands.items():
        clients[name] = start(stack, command)
        stack.callback(clients[name].kill)
    return clients


def write(step, name, client):
    """Returns the key that the client was to write, and how many seconds it took."""
    key, started = f"{name} {step}", time.monotonic()
    client.stdin.write(f"{key}\n".encode())
    if select.select([client.stdout], [], [], REPLY_SECONDS_MAX)[0]:
        client.stdout.readline()
    return key, time.monotonic() - started


def check(store, clients, step, ports):
    """Whether every client writes to the store through one of these ports."""
    with ThreadPoolExecutor(len(clients)) as pool:
        writes = list(pool.map(partial(write, step), clients, clients.values()))
    results = []
    for key, seconds in writes:
        port = re.search(r"tcp_port:(\d+)", store.get(key) or "")
        results.append(port is not None and port[1] in ports)
        print(f"{'ok' if results[-1] else 'FAIL'} {key} ({seconds:.1f} s)", flush=True)
    return all(results)


def survive(stack, options, fault):
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hypercache-")))
    (directory / "node_modules").symlink_to(ROOT / ".tools/node/node_modules")
    launcher = [sys.executable, ROOT / "integrations/with_cluster.py", options.server, "--own"]
    cluster = start(stack, [*launcher, "--requirepass=admin", f"--cluster-secret={'s' * 32}"])
    nodes = json.loads(cluster.stdout.readline())
    ports = [node["resp"].rpartition(":")[2] for node in nodes]
    url = f"redis://:admin@{nodes[-1]['resp']}"
    store = stack.enter_context(redis.Redis.from_url(url, encoding_errors="replace", decode_responses=True))
    for line in [*example("What survives a reconnect").splitlines(), "SELECT pages"]:
        store.execute_command(*line.split())
    if options.unbound:
        store.execute_command("ACL", "SETUSER", "web", "alldbs")
        store.execute_command("SELECT", 0)
    commands = {name: prepare(directory, name, ports) for name in options.client or CLIENTS}
    clients = start_clients(stack, commands)
    if not check(store, clients, "uses the first node", ports[:1]):
        return False
    os.kill(nodes[0]["pid"], fault)
    have_moved = check(store, clients, f"moves after {fault.name}", ports[1:])
    have_started = check(store, start_clients(stack, commands), f"starts after {fault.name}", ports[1:])
    return have_moved and have_started


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the hypercache binary")
    parser.add_argument("--client", action="append", choices=CLIENTS, help="run only this one")
    parser.add_argument("--unbound", action="store_true", help="use database 0 instead of the user's store")
    options = parser.parse_args()
    results = []
    for fault in signal.SIGKILL, signal.SIGSTOP:
        with ExitStack() as stack:
            results.append(survive(stack, options, fault))
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
