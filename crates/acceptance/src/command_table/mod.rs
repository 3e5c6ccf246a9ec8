//! Checks that HyperCache has every command of Redis and Valkey, with the same COMMAND row and all options.
//!
//! Client libraries route, validate and complete commands by the output of COMMAND, so a differing row
//! misleads them even if every reply is right. [`facts`] parses COMMAND, and [`calls`] sends each command
//! once to find those that are missing or unsupported. The `differential` scenario checks the contents of
//! replies.

mod calls;
mod facts;

use crate::differential::link::Link;
use crate::differential::servers::{references, version};
use calls::{Calls, is_absent, refusal};
use facts::Row;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use std::collections::BTreeSet;

/// Fewer would mean that COMMAND was misread.
const COMPARED_MIN: f64 = 440.0;

/// Commands, and the facts in which they differ on purpose. `docs/internals/differences.md` gives the reasons.
const KEPT: &[(&[&str], &[&str])] = &[
    (&["hotkeys"], &["arity -1", "arity -2", "category @admin", "category @dangerous"]),
    (&["hotkeys"], &["flag admin", "flag loading", "flag noscript", "flag stale"]),
    (&["subscribe", "psubscribe", "ssubscribe"], &["flag denyoom"]),
    (&["wait", "waitaof"], &["flag blocking", "category @blocking"]),
];

/// Compares all rows and sends all commands.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let references = match references(context) {
        Ok(references) => references,
        Err(reason) => return Ok(Report::skipped(reason)),
    };
    let options = Options::nodes(1).flag("--replication-factor", "1").flag("--appendonly", "yes");
    let cluster = Cluster::formed(&context.binary, &options)?;
    let ours = cluster.nodes[0].address.resp;
    let mut link = Link::connect(ours)?;
    let rows = facts::rows(&mut link)?;
    let reported = facts::text(&link.ask(&["HELLO"])?, "version").ok_or("HELLO names no version")?;

    let mut report = Report::default();
    let (mut seen, mut wrong) = (BTreeSet::new(), BTreeSet::new());
    for program in &references {
        let (calls, version) = (Calls::start(program, ours)?, version(program)?);
        let (mut refused, mut answered) = (0, 0);
        for (name, row) in facts::rows(&mut Link::connect(calls.reference.address)?)? {
            let (own, is_refused) = (rows.get(&name), refusal(&name, &row).is_some());
            let lacking = own.into_iter().filter(|_| !is_refused).flat_map(|own| &row.tokens - &own.tokens);
            let mut findings: Vec<String> =
                lacking.map(|token| format!("lacks the option {token}")).collect();
            // Of a command that both have, Valkey only adds options.
            if seen.insert(name.clone()) {
                *(if is_refused { &mut refused } else { &mut answered }) += 1;
                findings.extend(difference(&name, &row, own, &reported));
                findings.extend(calls.compare(&name, &row).err());
            }
            if !findings.is_empty() {
                report.note(format!("{name} of {version}: {}", findings.join("; ")));
                wrong.insert(name);
            }
        }
        report.note(format!("{version}: {answered} commands to answer, {refused} to be refused with advice"));
    }
    let (total, right) = (seen.len(), seen.len() - wrong.len());
    report.at_least("commands that answer properly", right as f64 * 100.0 / total.max(1) as f64, 100.0, "%");
    report.at_least("commands compared", total as f64, COMPARED_MIN, "");
    Ok(report)
}

/// What is wrong with our row. No core command of the `reported` version may be absent.
fn difference(name: &str, theirs: &Row, own: Option<&Row>, reported: &str) -> Option<String> {
    let Some(own) = own else {
        let numbers = |version: &str| version.split('.').flat_map(str::parse).collect::<Vec<u32>>();
        let is_promised = theirs.group != "module" && numbers(&theirs.since) <= numbers(reported);
        return (is_promised || !is_absent(theirs)).then(|| "missing".to_owned());
    };
    let is_kept =
        |fact: &str| KEPT.iter().any(|(names, facts)| names.contains(&name) && facts.contains(&fact));
    let only = |one: &Row, other: &Row| -> Vec<String> {
        one.facts.difference(&other.facts).filter(|fact| !is_kept(fact)).cloned().collect()
    };
    let (lacks, has) = (only(theirs, own), only(own, theirs));
    (!lacks.is_empty() || !has.is_empty()).then(|| format!("lacks {lacks:?}, has {has:?}"))
}
