//! A call of every command with keys, derived from COMMAND DOCS, that covers as much of its value as it can.
//!
//! In a line, `KEY` is the large value, `OTHER` a missing key, `FIRST` an element, and `MOST` nearly their number.

use harness::Result;
use harness::resp_client::{Reply, RespClient};

/// What stands for an argument, by its name; `1` for any other.
const WORDS: &[(&str, &str)] = &[
    ("OTHER", "newkey destination destkey dst key2"),
    ("KEY", "key key1 source sourcekey src"),
    ("FIRST", "member member1 member2 field pivot"),
    ("MOST", "count stop end"),
    ("0", "start cursor iterator min-idle-time"),
    ("-inf", "min"),
    ("+inf", "max"),
    ("$", "path"),
    ("group", "group groupname"),
    ("9000000", "seconds milliseconds radius"),
    ("9000000000000", "unix-time-milliseconds last-id"),
    ("9000000000", "unix-time-seconds"),
];

/// Calls in place of the derived one, which would be refused or do little.
const LINES: &[&str] = &[
    "bf.reserve OTHER 0.01 1000",
    "bitop not OTHER KEY",
    "bitop or OTHER KEY KEY",
    "cf.reserve OTHER 1000",
    "copy KEY OTHER",
    "copy KEY {KEY}copy",
    "getrange KEY 0 -1",
    "json.arrtrim KEY $ 1 1",
    "json.get KEY",
    "json.get KEY $[*]",
    "json.mset KEY $[0] 1 KEY $[1] 2",
    "restore OTHER 0 DUMP",
    "restore-asking OTHER 0 DUMP",
    "set KEY LARGE",
    "json.set OTHER $ JSON.GET",
    "set KEY 1 GET",
    "sort KEY ALPHA STORE OTHER",
    "sort_ro KEY ALPHA",
    "xadd KEY * field value",
    "xgroup create KEY another 0",
    "xgroup destroy KEY another",
    "xtrim KEY MAXLEN 1",
    "xrange KEY - +",
    "xreadgroup GROUP group consumer STREAMS KEY >",
    "xrevrange KEY + -",
    "zlexcount KEY - +",
    "zrangebylex KEY - +",
    "zrangestore OTHER KEY 0 -1",
    "zremrangebylex KEY (FIRST +",
    "zrevrangebylex KEY + -",
];

/// A line, and the group of its command.
pub(super) struct Call {
    pub(super) group: String,
    pub(super) line: String,
}

pub(super) fn all(client: &mut RespClient) -> Result<Vec<Call>> {
    let mut calls = Vec::new();
    add_commands(&client.command(&["COMMAND", "DOCS"])?, &mut calls);
    Ok(calls)
}

fn add_commands(commands: &Reply, calls: &mut Vec<Call>) {
    for [name, docs] in items(commands).as_chunks().0 {
        if let subcommands @ Reply::Array(_) = field(docs, "subcommands") {
            add_commands(subcommands, calls);
            continue;
        }
        let name = text(name).replace('|', " ");
        let mut words = vec![name.clone()];
        add_arguments(items(field(docs, "arguments")), &mut words);
        let mut lines: Vec<_> = LINES
            .iter()
            .filter(|line| line.starts_with(&format!("{name} ")))
            .map(ToString::to_string)
            .collect();
        if lines.is_empty() && words.iter().any(|word| word == "KEY") {
            lines.push(words.join(" "));
        }
        calls.extend(lines.into_iter().map(|line| Call { group: text(field(docs, "group")), line }));
    }
}

/// The required ones, and counts.
fn add_arguments(arguments: &[Reply], words: &mut Vec<String>) {
    for argument in arguments {
        let name = text(field(argument, "name"));
        let is_optional = items(field(argument, "flags")).iter().any(|flag| text(flag) == "optional");
        let parts = items(field(argument, "arguments"));
        let is_count = text(field(parts.first().unwrap_or(argument), "name")) == "count";
        if is_optional
            && !(is_count && parts.len() <= 2 && text(field(argument, "token")) != "TAGS")
            && name != "sourcekey"
        {
            continue;
        }
        words.extend(Some(text(field(argument, "token"))).filter(|token| !token.is_empty()));
        match text(field(argument, "type")).as_str() {
            "pure-token" => {}
            "oneof" => add_arguments(&parts[..1], words),
            "block" => add_arguments(parts, words),
            _ => {
                let known = WORDS.iter().find(|(_, names)| names.split(' ').any(|it| it == name));
                words.push(known.map_or("1", |(word, _)| word).to_owned());
            }
        }
    }
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

fn field<'a>(map: &'a Reply, name: &str) -> &'a Reply {
    items(map).as_chunks().0.iter().find(|[key, _]| text(key) == name).map_or(&Reply::Nil, |[_, value]| value)
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Simple(text) => text.clone(),
        _ => String::new(),
    }
}
