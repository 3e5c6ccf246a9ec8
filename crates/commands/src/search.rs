//! The rows of the `FT.*` commands, and definitions of indexes. The node drives them, with the crate `search`.

mod document;

pub use self::document::{has_type_of, with_document};
use crate::acl::Permission;
use crate::json::path::Path;
use crate::table::{Categories, Command, Flags, Group, Properties, Run, SearchOp};
use ::search::{Request, Schema};
use stdx::stores::IndexDefinition;

const NAME_BYTES_MAX: usize = 512;

const READS: Command = Command {
    group: Group::Search,
    categories: Categories::SEARCH,
    flags: Flags::READONLY.with(Flags::NOSCRIPT),
    properties: Properties::NEEDS_STORES,
    since: "1.0.0",
    complexity: "O(N) where N is the number of documents that it looks at.",
    ..Command::BLANK
};
const WRITES: Command = Command { flags: Flags::WRITE.with(Flags::NOSCRIPT), ..READS };

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "ft.create",
        arity: -5,
        flags: WRITES.flags.with(Flags::DENYOOM),
        summary: "Creates an index over hashes or JSON documents.",
        run: Run::Search(SearchOp::Create),
        ..WRITES
    },
    Command {
        name: "ft.dropindex",
        arity: -2,
        since: "2.0.0",
        summary: "Deletes an index, and with DD its keys.",
        permission: Permission::DeletesWithOption,
        run: Run::Search(SearchOp::Drop),
        ..WRITES
    },
    Command {
        name: "ft._list",
        arity: 1,
        since: "2.0.0",
        complexity: "O(1)",
        summary: "Returns the names of the indexes of the selected database.",
        run: Run::Search(SearchOp::List),
        ..READS
    },
    Command {
        name: "ft.info",
        // The share of a primary has further arguments.
        arity: -2,
        complexity: "O(1)",
        summary: "Returns the definition, size and progress of an index.",
        run: Run::Search(SearchOp::Info),
        ..READS
    },
    Command {
        name: "ft.search",
        arity: -3,
        summary: "Returns the documents that match a query.",
        run: Run::Search(SearchOp::Search),
        ..READS
    },
    Command {
        name: "ft.aggregate",
        arity: -3,
        since: "1.1.0",
        summary: "Groups, computes and sorts over the documents that match a query.",
        run: Run::Search(SearchOp::Aggregate),
        ..READS
    },
];

/// Checks the arguments of `FT.CREATE`, from the name on.
pub fn definition(db: u8, arguments: &[&[u8]]) -> Result<IndexDefinition, String> {
    let (name, rest) = arguments
        .split_first()
        .filter(|(name, _)| name.len() <= NAME_BYTES_MAX)
        .ok_or_else(|| format!("the name of an index may have {NAME_BYTES_MAX} bytes"))?;
    let schema = Schema::parse(rest)?;
    for path in schema.paths().filter(|_| schema.is_json) {
        Path::parse(path.as_bytes()).map_err(document::without_code)?;
    }
    let text = |word: &&[u8]| {
        String::from_utf8(word.to_vec()).map_err(|_| "the name of an index must be UTF-8".to_owned())
    };
    Ok(IndexDefinition { db, name: text(name)?, arguments: rest.iter().map(text).collect::<Result<_, _>>()? })
}

/// Checks all arguments of a command on an existing index. `None` for those without a query.
pub fn request_of(op: SearchOp, arguments: &[&[u8]], schema: &Schema) -> Result<Option<Request>, String> {
    match (op, arguments.get(2..).unwrap_or_default()) {
        (SearchOp::Search, rest) => Request::search(rest, schema).map(Some),
        (SearchOp::Aggregate, rest) => Request::aggregate(rest, schema).map(Some),
        // Some releases of redis-py send an empty argument.
        (SearchOp::Drop, [option]) if option.is_empty() || option.eq_ignore_ascii_case(b"dd") => Ok(None),
        (_, []) => Ok(None),
        _ => Err("syntax error".to_owned()),
    }
}

/// The whole error reply. Clients compare these texts.
pub fn unknown_index(op: SearchOp, name: &[u8]) -> String {
    match op {
        SearchOp::Info => "Unknown index name".to_owned(),
        SearchOp::Drop => "Unknown Index name".to_owned(),
        _ => format!("ERR {}: no such index", name[..name.len().min(NAME_BYTES_MAX)].escape_ascii()),
    }
}

/// The command that creates this index.
pub fn create_command(index: &IndexDefinition) -> Vec<&[u8]> {
    ["FT.CREATE", &index.name]
        .into_iter()
        .chain(index.arguments.iter().map(String::as_str))
        .map(str::as_bytes)
        .collect()
}

/// As a backup has it: the database in one byte, and that command in RESP.
pub fn encode(index: &IndexDefinition) -> Vec<u8> {
    let mut out = vec![index.db];
    protocol::encode_command(&mut out, &create_command(index));
    out
}

/// The inverse of [`encode`].
pub fn decode(bytes: &[u8]) -> Result<IndexDefinition, String> {
    let Some((db, Ok(Some((protocol::Value::Array(words), _))))) =
        bytes.split_first().map(|(db, rest)| (db, protocol::decode(rest)))
    else {
        return Err("its definition is malformed".to_owned());
    };
    definition(*db, &words.iter().skip(1).filter_map(protocol::Value::as_bytes).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_in_backups_stays() {
        let stored = b"\x03*5\r\n$9\r\nFT.CREATE\r\n$3\r\na b\r\n$6\r\nSCHEMA\r\n$1\r\nt\r\n$3\r\nTAG\r\n";
        let index = definition(3, &[b"a b", b"SCHEMA", b"t", b"TAG"]).unwrap();
        assert_eq!((&encode(&index)[..], decode(stored)), (&stored[..], Ok(index)));
        assert!((0..stored.len()).all(|len| decode(&stored[..len]).is_err()));
    }
}
