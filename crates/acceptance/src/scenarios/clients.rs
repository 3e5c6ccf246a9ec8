//! Third-party client libraries, through each of three nodes.
//!
//! Scripts in `tests/clients` for libraries of other languages, `redis_rs` for the one in Rust. What a
//! library needs is installed by `cargo xtask setup`.

mod discovery;
mod redis_rs;

use harness::Result;
use harness::cluster::{Cluster, NodeAddress, Options};
use harness::context::Context;
use harness::report::Report;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

const NODES: usize = 3;
const FAILURE_LINES: usize = 6;
/// A script that takes longer is killed and fails.
const SCRIPT_SECONDS_MAX: &str = "120";

/// Name, script, and what runs it.
const SCRIPTS: &[(&str, &str, &str)] = &[
    ("redis-py", "redis_py.py", "python"),
    ("redis-py asyncio", "redis_py_asyncio.py", "python"),
    ("redis-py JSON", "redis_py_json.py", "python"),
    ("ioredis", "ioredis.mjs", "node"),
    ("node-redis", "node_redis.mjs", "node"),
    ("node-redis JSON", "node_redis_json.mjs", "node"),
    ("redis-rb", "ruby_redis.rb", "ruby"),
    ("phpredis", "phpredis.php", "php"),
    ("hiredis", "hiredis.c", "cc"),
];

/// Runs every client through every node.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let nodes = cluster.addresses();
    let mut report = Report::default();
    for (name, file, interpreter) in SCRIPTS {
        let path = context.root.join("tests/clients").join(file);
        let Some(script) = Script::new(context, &mut report, name, path, interpreter)? else { continue };
        for (index, node) in nodes.iter().enumerate() {
            run_script(context, &mut report, &script, node, &nodes[(index + 1) % nodes.len()])?;
        }
    }
    for (index, node) in nodes.iter().enumerate() {
        let seen = redis_rs::check(node, &nodes[(index + 1) % nodes.len()]);
        let result = seen.as_ref().map_or_else(ToString::to_string, |checks| format!("{checks} checks"));
        report.require(&format!("redis-rs through {}", node.name), seen.is_ok(), result);
    }
    drop(cluster);
    discovery::run(context, &mut report)?;
    let set_ups = Command::new(context.root.join(".tools/venv/bin/python"))
        .arg(context.root.join("tests/clients/failover.py"))
        .arg(&context.binary)
        .output()?;
    judge(&mut report, "the set-ups of docs/use/clients.md", &nodes[0], &set_ups);
    Ok(report)
}

/// A script that prints one line per check.
pub(super) struct Script<'a> {
    /// The library or framework that it uses.
    name: &'a str,
    /// The program that runs it, and the script; or the program that it was made into.
    command: Vec<PathBuf>,
    /// Its arguments after the ports.
    pub(super) arguments: Vec<String>,
}

impl<'a> Script<'a> {
    /// A script, unless its library could not be installed: then the report says why.
    pub(super) fn new(
        context: &Context,
        report: &mut Report,
        name: &'a str,
        path: PathBuf,
        interpreter: &str,
    ) -> Result<Option<Script<'a>>> {
        let tools = context.root.join(".tools");
        // What `cargo xtask setup` leaves where it could not install something.
        let library = name.trim_end_matches(" JSON");
        if let Ok(reason) = std::fs::read_to_string(tools.join("missing").join(library)) {
            report.skip(format!("{name}: {}", reason.trim()));
            return Ok(None);
        }
        let command = match interpreter {
            "python" => vec![tools.join("venv/bin/python"), path],
            "cc" => vec![compiled(context, &path, name)?],
            other => vec![PathBuf::from(other), path],
        };
        Ok(Some(Script { name, command, arguments: Vec::new() }))
    }

    /// Starts it with the ports of two nodes.
    fn start(&self, context: &Context, node: &NodeAddress, beside: &NodeAddress) -> Result<Child> {
        Command::new("timeout")
            .arg(SCRIPT_SECONDS_MAX)
            .args(&self.command)
            .args([node.resp.port().to_string(), beside.resp.port().to_string()])
            .args(&self.arguments)
            .env("CLIENT_MODULES", context.root.join(".tools/node"))
            // For the module `checks`.
            .env("PYTHONPATH", context.root.join("tests/frameworks"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| format!("{}: {error}", self.name).into())
    }
}

/// Compiles a program with the library of this name.
fn compiled(context: &Context, source: &Path, library: &str) -> Result<PathBuf> {
    let program = context.root.join("target").join(format!("{library}-checks"));
    let compiler = Command::new("cc")
        .args([Path::new("-Wall"), Path::new("-o"), &program, source])
        .arg(format!("-l{library}"))
        .status()?;
    if compiler.success() { Ok(program) } else { Err(format!("{}: {compiler}", source.display()).into()) }
}

/// Runs a script with the ports of two nodes, and reports how many checks it made.
pub(super) fn run_script(
    context: &Context,
    report: &mut Report,
    script: &Script<'_>,
    node: &NodeAddress,
    beside: &NodeAddress,
) -> Result<()> {
    let output = script.start(context, node, beside)?.wait_with_output()?;
    judge(report, script.name, node, &output);
    Ok(())
}

/// Reports how a script has ended.
fn judge(report: &mut Report, name: &str, node: &NodeAddress, output: &Output) {
    let printed = String::from_utf8_lossy(&output.stdout);
    let complaints = String::from_utf8_lossy(&output.stderr);
    let checks = printed.lines().filter(|line| line.starts_with("ok ")).count();
    let mut result = format!("{checks} checks");
    if !output.status.success() {
        let failed = printed.lines().find(|line| line.starts_with("FAIL")).unwrap_or("it broke off");
        result = format!("{failed} (after {checks} checks)");
        let last: Vec<&str> = complaints.lines().rev().take(FAILURE_LINES).collect();
        last.iter().rev().for_each(|line| report.note(format!("{name}: {line}")));
    }
    report.require(&format!("{name} through {}", node.name), output.status.success() && checks > 0, result);
}
