//! Third-party frameworks that use Redis: jobs with retries and delays, caches, sessions, metrics.
//!
//! Scripts in `tests/frameworks` use plain clients on one node and check through another. They mostly wait,
//! so they run at once, each in its own database. `cargo xtask setup` installs them or records why it cannot.

use super::clients::{Script, run_script};
use harness::Result;
use harness::cluster::{Cluster, NodeAddress, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::RespClient;
use std::thread;
use std::time::Duration;

const NODES: usize = 3;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Name, script, and what runs it.
const FRAMEWORKS: &[(&str, &str, &str)] = &[
    ("BullMQ", "bullmq.mjs", "node"),
    ("Celery", "celery_flow.py", "python"),
    ("Dramatiq", "dramatiq_flow.py", "python"),
    ("rate-limiter-flexible", "rate_limiter.mjs", "node"),
    ("RQ", "rq_flow.py", "python"),
    ("django-redis", "django_flow.py", "python"),
    ("Flask-Caching", "flask_flow.py", "python"),
    ("connect-redis", "sessions.mjs", "node"),
    ("Sidekiq", "sidekiq_flow.rb", "ruby"),
    ("redis_exporter", "exporter.py", "python"),
];

/// Runs every framework, through every node or, in the short form, through one.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let nodes = cluster.addresses();
    // For a restricted user, every command of every script is checked against the ACL, wherever it runs.
    RespClient::connect(nodes[0].resp, ANSWER_TIMEOUT)?.command(&["ACL", "SETUSER", "default", "-debug"])?;
    let mut report = Report::default();
    let reports: Vec<Result<Report>> = thread::scope(|scope| {
        let start = |(number, &(name, file, interpreter))| {
            let nodes = &nodes;
            scope.spawn(move || run_one(context, name, file, interpreter, nodes, number))
        };
        let running: Vec<_> = FRAMEWORKS.iter().enumerate().map(start).collect();
        running.into_iter().map(|thread| thread.join().expect("a run does not panic")).collect()
    });
    for one in reports {
        report.append(one?);
    }
    drop(cluster);
    kill_a_node_under_bullmq(context, &mut report)?;
    Ok(report)
}

/// The script kills the third of three default nodes, which are 1 ms apart.
fn kill_a_node_under_bullmq(context: &Context, report: &mut Report) -> Result<()> {
    let path = context.root.join("tests/frameworks/bullmq_failover.mjs");
    let Some(mut script) = Script::new(context, report, "BullMQ", path, "node")? else { return Ok(()) };
    let options = Options { round_trip: Duration::from_millis(1), ..Options::nodes(NODES) };
    let mut cluster = Cluster::formed(&context.binary, &options)?;
    script.arguments.push(cluster.nodes[2].pid()?.to_string());
    run_script(context, report, &script, &cluster.nodes[0].address, &cluster.nodes[1].address)?;
    report.require("a node has died under BullMQ", !cluster.nodes[2].alive(), "the third");
    Ok(())
}

fn run_one(
    context: &Context,
    name: &str,
    file: &str,
    interpreter: &str,
    nodes: &[NodeAddress],
    number: usize,
) -> Result<Report> {
    let mut report = Report::default();
    let path = context.root.join("tests/frameworks").join(file);
    let Some(script) = Script::new(context, &mut report, name, path, interpreter)? else { return Ok(report) };
    let times = if context.short { 1 } else { nodes.len() };
    for index in number..number + times {
        let (node, beside) = (&nodes[index % nodes.len()], &nodes[(index + 1) % nodes.len()]);
        run_script(context, &mut report, &script, node, beside)?;
    }
    Ok(report)
}
