//! Parses COMMAND and COMMAND DOCS into sets of facts per command, so that two rows can be diffed.

use crate::differential::link::Link;
use crate::differential::value::Value;
use harness::Result;
use std::collections::{BTreeMap, BTreeSet};

/// What COMMAND says of one command.
#[derive(Default)]
pub(super) struct Row {
    /// The number of arguments, name included; negative means at least that many.
    pub(super) arity: i64,
    /// Whether there are subcommands.
    pub(super) is_container: bool,
    /// All but the subcommands' rows: `arity 2`, `flag fast`, `category @read`, `tip ...`, `keys ...`.
    pub(super) facts: BTreeSet<String>,
    /// The literal words among its arguments, in upper case.
    pub(super) tokens: BTreeSet<String>,
    /// Its group in COMMAND DOCS.
    pub(super) group: String,
    /// The version that introduced it.
    pub(super) since: String,
}

/// The rows of all commands and subcommands by their full names.
pub(super) fn rows(link: &mut Link) -> Result<BTreeMap<String, Row>> {
    let reply = link.ask(&["COMMAND"])?;
    let mut rows = BTreeMap::new();
    for row in reply.elements().ok_or("COMMAND answers with no array")? {
        read(row, &mut rows).ok_or_else(|| format!("COMMAND has a row that is none: {row}"))?;
    }
    read_docs(&link.ask(&["COMMAND", "DOCS"])?, &mut rows).ok_or("COMMAND DOCS does not match COMMAND")?;
    Ok(rows)
}

/// The value of a name in a map.
fn field<'v>(map: &'v Value, name: &str) -> Option<&'v Value> {
    map.elements()?.as_chunks::<2>().0.iter().find(|pair| pair[0].bytes() == Some(name.as_bytes()))?.last()
}

/// The text of a name in a map.
pub(super) fn text(map: &Value, name: &str) -> Option<String> {
    Some(String::from_utf8_lossy(field(map, name)?.bytes()?).into_owned())
}

fn read_docs(docs: &Value, rows: &mut BTreeMap<String, Row>) -> Option<()> {
    for pair in docs.elements()?.as_chunks::<2>().0 {
        let (row, doc) = (rows.get_mut(&*String::from_utf8_lossy(pair[0].bytes()?))?, &pair[1]);
        (row.group, row.since, row.tokens) = (text(doc, "group")?, text(doc, "since")?, tokens(doc));
        if let Some(subcommands) = field(doc, "subcommands") {
            read_docs(subcommands, rows)?;
        }
    }
    Some(())
}

fn tokens(doc: &Value) -> BTreeSet<String> {
    let arguments = field(doc, "arguments").and_then(Value::elements).unwrap_or_default();
    let own = text(doc, "token").map(|token| token.to_uppercase());
    arguments.iter().flat_map(tokens).chain(own).collect()
}

/// The fields of a row in the order of COMMAND: name, arity, flags, first key, last key, step, categories,
/// tips, key specifications, subcommands.
fn read(row: &Value, rows: &mut BTreeMap<String, Row>) -> Option<()> {
    let [name, arity, flags, first, last, step, categories, tips, keys, subcommands] = row.elements()? else {
        return None;
    };
    let Value::Integer(arity) = *arity else { return None };
    let mut facts = BTreeSet::from([format!("arity {arity}")]);
    for (what, number) in [("first key", first), ("last key", last), ("step", step)] {
        let Value::Integer(number) = number else { return None };
        facts.insert(format!("{what} {number}"));
    }
    for (what, texts) in [("flag", flags), ("category", categories), ("tip", tips)] {
        for text in texts.elements()? {
            facts.insert(format!("{what} {}", String::from_utf8_lossy(text.bytes()?)));
        }
    }
    for (index, specification) in keys.elements()?.iter().enumerate() {
        facts.insert(format!("keys {index} {specification}"));
    }
    let subcommands = subcommands.elements()?;
    subcommands.iter().try_for_each(|subcommand| read(subcommand, rows))?;
    let name = String::from_utf8_lossy(name.bytes()?).into_owned();
    rows.insert(name, Row { arity, is_container: !subcommands.is_empty(), facts, ..Row::default() });
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_parsed() {
        let reply =
            b"*10\r\n$3\r\nget\r\n:2\r\n*1\r\n+fast\r\n:1\r\n:1\r\n:1\r\n*1\r\n+@read\r\n*0\r\n*0\r\n*0\r\n";
        let value = Value::read(&mut &reply[..]).expect("valid");
        let mut rows = BTreeMap::new();
        read(&value, &mut rows).expect("a row");
        let facts = ["arity 2", "category @read", "first key 1", "flag fast", "last key 1", "step 1"];
        assert_eq!(rows["get"].facts, BTreeSet::from(facts.map(str::to_owned)));
        assert!(read(&Value::Integer(1), &mut rows).is_none());
    }

    #[test]
    fn tokens_are_found_at_any_depth() {
        let bulk = |text: &str| Value::Bulk(text.into());
        let argument = |token, parts| {
            Value::Map(vec![bulk("token"), bulk(token), bulk("arguments"), Value::Array(parts)])
        };
        let doc = argument("A", vec![argument("b", vec![argument("C", Vec::new())])]);
        assert_eq!(tokens(&doc), BTreeSet::from(["A", "B", "C"].map(str::to_owned)));
    }
}
