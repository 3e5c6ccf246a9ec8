//! `PLACEMENT`: the rules that keep keys with a common prefix in one partition, and their form in backups.

use super::{CHANGES, READS, ROW, plan};
use crate::server::rows::reply_help;
use crate::session::SessionCtx;
use crate::{Args, Command, Run};
use protocol::{Reply, Value};
use stdx::PrefixRules;
use stdx::prefix_rules::PREFIX_BYTES_MAX;
use stdx::stores::StoreRequest;

const SINCE: &str = "0.3.0";
const CHANGE: Command = Command {
    since: SINCE,
    complexity: "O(N) where N is the number of keys in the cluster.",
    is_new: |_| true,
    ..CHANGES
};

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "placement",
    arity: -2,
    since: SINCE,
    complexity: "Depends on subcommand.",
    summary: "A container for commands on the rules that keep keys with a common prefix together.",
    subcommands: SUBCOMMANDS,
    ..ROW
}];

const SUBCOMMANDS: &[Command] = &[
    Command {
        name: "placement|set",
        arity: 4,
        summary: "Places the keys with a prefix by that prefix and the next parts of their names.",
        run: Run::Agree(|_, args| plan(set(args))),
        ..CHANGE
    },
    Command {
        name: "placement|del",
        arity: 3,
        summary: "Removes the rule for a prefix.",
        run: Run::Agree(|_, args| {
            plan(prefix(args.at(2)).map(|prefix| StoreRequest::SetPrefixRule(prefix.to_owned(), None)))
        }),
        ..CHANGE
    },
    Command {
        name: "placement|list",
        arity: 2,
        since: SINCE,
        complexity: "O(N) where N is the number of rules.",
        summary: "Returns each prefix that has a rule, with its number of parts.",
        run: Run::Session(list),
        ..READS
    },
    ROW.help("placement|help", SINCE, |_, _, reply| reply_help(reply, "PLACEMENT", HELP)),
];

const HELP: &[&str] = &[
    "SET <prefix> <parts>",
    "    Keep keys in one partition if they have this prefix and agree in the next <parts> parts of",
    "    their names. A colon ends a part. No key may have the prefix yet.",
    "DEL <prefix>",
    "    Remove the rule for a prefix. No key may have the prefix.",
    "LIST",
    "    Return each prefix that has a rule, with its number of parts.",
];

fn set(args: Args<'_>) -> Result<StoreRequest, String> {
    Ok(StoreRequest::SetPrefixRule(prefix(args.at(2))?.to_owned(), Some(parts(args.at(3))?)))
}

/// The text of a prefix, or why no rule can have it.
pub fn prefix(word: &[u8]) -> Result<&str, String> {
    match std::str::from_utf8(word) {
        _ if !(1..=PREFIX_BYTES_MAX).contains(&word.len()) => {
            Err(format!("a prefix has 1 to {PREFIX_BYTES_MAX} bytes"))
        }
        Ok(text) if text.ends_with('*') => Err("a prefix is not a pattern: leave out the *".to_owned()),
        Ok(text) => Ok(text),
        Err(_) => Err("a prefix must be UTF-8".to_owned()),
    }
}

fn parts(word: &[u8]) -> Result<u8, String> {
    let parts = protocol::parse_i64(word).and_then(|parts| u8::try_from(parts).ok());
    parts.ok_or_else(|| format!("the number of parts must be an integer from 0 to {}", u8::MAX))
}

fn list(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    write(ctx.host.stores().prefix_rules(), reply);
}

fn write(rules: &PrefixRules, reply: &mut Reply<'_>) {
    reply.map(rules.iter().len());
    for rule in rules.iter() {
        reply.bulk(rule.prefix.as_bytes());
        reply.integer(i64::from(rule.parts));
    }
}

/// The rules in the RESP2 reply to `PLACEMENT LIST`; `None` if it is no such reply.
pub fn read(reply: &Value) -> Option<PrefixRules> {
    let Value::Array(items) = reply else { return None };
    let rules = items.chunks(2).map(|pair| match pair {
        [name, Value::Integer(parts)] => Some((prefix(name.as_bytes()?).ok()?, u8::try_from(*parts).ok()?)),
        _ => None,
    });
    rules.collect()
}

/// As a backup has them: that reply.
pub fn encode(rules: &PrefixRules) -> Vec<u8> {
    let mut out = Vec::new();
    write(rules, &mut Reply::new(&mut out, protocol::Version::Resp2));
    out
}

/// The inverse of [`encode`].
pub fn decode(bytes: &[u8]) -> Option<PrefixRules> {
    read(&protocol::decode(bytes).ok()??.0)
}

/// The command that gives a prefix these parts, or removes its rule.
pub fn command(prefix: &str, parts: Option<u8>) -> Vec<String> {
    let words = ["PLACEMENT", if parts.is_some() { "SET" } else { "DEL" }, prefix].map(str::to_owned);
    words.into_iter().chain(parts.map(|parts| parts.to_string())).collect()
}
