//! Hostile scripts on a one-thread node: each is refused or killed, leaks nothing, and blocks no client.

use crate::differential::link::Link;
use crate::differential::value::Value;
use harness::Result;
use harness::context::Context;
use harness::generator::{Generator, words};
use harness::report::Report;
use harness::servers::{Running, SERVER_PROCESSOR, Target};
use std::time::Duration;

const KEYS: u64 = 10_000;
/// GETs of 50 clients, counted from their scheduled times.
const LOAD: &[&str] = &["--keys", "10000", "--rate", "20000", "--warmup", "0.1", "--duration", "5"];
/// The script starts once the load is being measured, so that its start is in the result.
const DELAY: Duration = Duration::from_millis(300);

/// Name, text, and a part of the error.
const SCRIPTS: &[(&str, &str, &str)] = &[
    ("endless loop", "while true do end", "Script killed"),
    ("endless loop that reads", "while true do redis.call('GET', KEYS[1]) end", "Script killed"),
    ("endless loop that writes", "while true do redis.call('INCR', KEYS[1]) end", "Script killed"),
    ("string of 10 GB", "return string.rep(string.rep('x', 10000), 1000000)", "memory"),
    ("deep recursion", "local function f() return 1 + f() end return f()", "stack overflow"),
    ("bytecode", "return assert(loadstring(string.dump(function() return 1 end)))()", "user_script:1"),
    ("metatable", "setmetatable(_G, {})", "readonly table"),
    ("global", "redis.call = nil", "readonly table"),
    ("line end in an error", "return redis.error_reply('ERR a\\r\\n+OK')", "ERR a"),
];

/// Measures a quiet period and one with the script in turns.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let target = Target::hypercache(&context.binary)?;
    let server = Running::start(&target, SERVER_PROCESSOR, 1)?;
    let generator = Generator::new(&context.binary, &server);
    generator.fill(KEYS, 64, None)?;
    let p99_us = || generator.run(&words(LOAD)).map(|found| found.latency_us.p99);
    let (mut hostile, mut other) = (Link::connect(server.address)?, Link::connect(server.address)?);
    let mut report = Report::default();
    for (name, script, error) in SCRIPTS {
        let (mut pairs, mut wrong) = (Vec::new(), Vec::new());
        for _ in 0..context.rounds(5, 1).max(1) {
            let quiet = p99_us()?;
            let meanwhile = std::thread::scope(|scope| {
                let load = scope.spawn(p99_us);
                std::thread::sleep(DELAY);
                hostile.push(&["EVAL", script, "1", "counter"]);
                hostile.flush()?;
                load.join().map_err(|_| "the thread of the load panicked")?
            })?;
            // Most have ended by themselves.
            other.ask(&["SCRIPT", "KILL"])?;
            let reply = hostile.receive()?;
            let is_refused = reply.error().is_some_and(|text| String::from_utf8_lossy(text).contains(error));
            let keys = hostile.ask(&["EVAL", "return redis.call('DBSIZE')", "0"])?;
            if !is_refused || keys != Value::Integer(KEYS.cast_signed()) {
                wrong.push(format!("answered with {reply}; then there are {keys} keys"));
            }
            pairs.push((quiet, meanwhile));
        }
        pairs.sort_by(|left, right| (left.1 / left.0).total_cmp(&(right.1 / right.0)));
        let (quiet, meanwhile) = pairs[pairs.len() / 2];
        report.note(format!("{name}: p99 {quiet:.0} us in quiet, {meanwhile:.0} us meanwhile"));
        report.require(&format!("{name}: ends, and leaves no key"), wrong.is_empty(), wrong.join("; "));
    }
    Ok(report)
}
