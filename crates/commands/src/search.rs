//! The rows of the `FT.*` commands, and definitions of indexes. The node drives them, with the crate `search`.

mod document;

pub use self::document::{has_type_of, with_document};
use crate::acl::Permission;
use crate::json::path::Path;
use crate::server::rows::reply_help;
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
const GROWS: Command = Command { flags: WRITES.flags.with(Flags::DENYOOM), ..READS };

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "ft.create",
        arity: -5,
        summary: "Creates an index over hashes or JSON documents.",
        run: Run::Search(SearchOp::Create),
        ..GROWS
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
    Command {
        name: "ft.hybrid",
        arity: -7,
        since: "8.4.0",
        summary: "Fuses the rankings of a search by words and one by a vector.",
        run: Run::Search(SearchOp::Hybrid),
        ..READS
    },
    Command {
        name: "ft.tagvals",
        // As for `FT.INFO`.
        arity: -3,
        since: "1.0.0",
        summary: "Returns the distinct tags of a field.",
        run: Run::Search(SearchOp::TagValues),
        ..READS
    },
    Command {
        name: "ft.explain",
        arity: -3,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns how a query is understood.",
        run: Run::Search(SearchOp::Explain),
        ..READS
    },
    Command {
        name: "ft.explaincli",
        arity: -3,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns how a query is understood, as a list of lines.",
        run: Run::Search(SearchOp::ExplainLines),
        ..READS
    },
    Command {
        name: "ft.alter",
        arity: -6,
        since: "1.0.0",
        summary: "Adds fields to an index.",
        run: Run::Search(SearchOp::Alter),
        ..GROWS
    },
    Command {
        name: "ft.aliasadd",
        arity: 3,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Gives an index another name.",
        run: Run::Search(SearchOp::AliasAdd),
        ..WRITES
    },
    Command {
        name: "ft.aliasupdate",
        arity: 3,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Gives an index another name, which a second index may have had.",
        run: Run::Search(SearchOp::AliasUpdate),
        ..WRITES
    },
    Command {
        name: "ft.aliasdel",
        arity: 2,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Deletes an alias of an index.",
        run: Run::Search(SearchOp::AliasDelete),
        ..WRITES
    },
    Command {
        name: "ft.aliaslist",
        arity: 2,
        since: "8.10.0",
        complexity: "O(1)",
        summary: "Returns the aliases of an index.",
        run: Run::Search(SearchOp::AliasList),
        ..READS
    },
    Command {
        name: "ft.cursor",
        arity: -2,
        since: "1.1.0",
        summary: "A container for the commands on the cursors of aggregations.",
        subcommands: CURSOR_SUBCOMMANDS,
        run: Run::Container,
        flags: Flags::NONE,
        ..READS
    },
];

const CURSOR_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "ft.cursor|read",
        arity: -4,
        since: "1.1.0",
        summary: "Returns the next rows of an aggregation.",
        run: Run::Search(SearchOp::CursorRead),
        ..READS
    },
    Command {
        name: "ft.cursor|del",
        arity: 4,
        since: "1.1.0",
        complexity: "O(1)",
        summary: "Ends a cursor before its last row.",
        run: Run::Search(SearchOp::CursorDelete),
        ..READS
    },
    Command { properties: Properties::NONE, ..READS }
        .help("ft.cursor|help", "1.1.0", |_, _, reply| reply_help(reply, "FT.CURSOR", CURSOR_HELP)),
];

const CURSOR_HELP: &[&str] = &[
    "READ <index> <cursor> [COUNT <count>]",
    "    Return the next rows of an FT.AGGREGATE with WITHCURSOR, and the cursor, which is 0 at the end.",
    "DEL <index> <cursor>",
    "    End a cursor before its last row.",
];

/// Checks the name of an index or an alias.
pub fn index_name(name: &[u8]) -> Result<String, String> {
    let name = str::from_utf8(name).ok().filter(|name| name.len() <= NAME_BYTES_MAX);
    name.map(str::to_owned)
        .ok_or_else(|| format!("the name of an index may have {NAME_BYTES_MAX} bytes, of UTF-8"))
}

/// Checks the arguments of `FT.CREATE`, from the name on.
pub fn definition(db: u8, arguments: &[&[u8]]) -> Result<(IndexDefinition, Schema), String> {
    let (name, rest) = arguments.split_first().ok_or("an index needs a name")?;
    let (name, schema) = (index_name(name)?, Schema::parse(rest)?);
    for path in schema.paths().filter(|_| schema.is_json) {
        Path::parse(path.as_bytes()).map_err(document::without_code)?;
    }
    let arguments = rest.iter().map(|it| String::from_utf8_lossy(it).into_owned()).collect();
    Ok((IndexDefinition { db, name, arguments, aliases: Vec::new() }, schema))
}

/// Checks the arguments of `FT.ALTER` after the name, and returns those that it adds to the definition.
pub fn alteration(index: &IndexDefinition, arguments: &[&[u8]]) -> Result<Vec<String>, String> {
    let is =
        |at: usize, word: &str| arguments.get(at).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
    if is(0, "SKIPINITIALSCAN") {
        return Err("the option 'SKIPINITIALSCAN' is not supported".to_owned());
    } else if !is(0, "SCHEMA") || !is(1, "ADD") {
        return Err("SCHEMA ADD must follow the name of the index".to_owned());
    }
    // By itself too: its first word might be taken for an option of the last field.
    Schema::parse(&[&arguments[..1], &arguments[2..]].concat())?;
    let (mut altered, _) = definition(index.db, &[&commands_of(index)[0][1..], &arguments[2..]].concat())?;
    Ok(altered.arguments.split_off(index.arguments.len()))
}

/// Checks all arguments of a command on an existing index. `None` for those without a query.
pub fn request_of(op: SearchOp, arguments: &[&[u8]], schema: &Schema) -> Result<Option<Request>, String> {
    match (op, arguments.get(2..).unwrap_or_default()) {
        (SearchOp::Search, rest) => Request::search(rest, schema).map(Some),
        (SearchOp::Explain | SearchOp::ExplainLines, rest) => Request::search(rest, schema)
            .or_else(|why| Request::aggregate(rest, schema).or(Err(why)))
            .map(Some),
        (SearchOp::Aggregate, rest) => Request::aggregate(rest, schema).map(Some),
        (SearchOp::Hybrid, rest) => Request::hybrid(rest, schema).map(Some),
        (SearchOp::TagValues, rest @ [_]) => Request::tags(rest, schema).map(Some),
        // Some releases of redis-py send an empty argument.
        (SearchOp::Drop, [option]) if option.is_empty() || option.eq_ignore_ascii_case(b"dd") => Ok(None),
        (_, []) => Ok(None),
        _ => Err("syntax error".to_owned()),
    }
}

/// The whole error reply. Clients compare these texts.
pub fn unknown_index(op: SearchOp, name: &[u8]) -> String {
    match op {
        SearchOp::Info | SearchOp::Alter => "Unknown index name".to_owned(),
        SearchOp::Drop => "Unknown Index name".to_owned(),
        SearchOp::AliasAdd | SearchOp::AliasUpdate => {
            "Unknown index name (or name is an alias itself)".to_owned()
        }
        SearchOp::AliasDelete => "Alias does not exist".to_owned(),
        _ => format!("ERR {}: no such index", name[..name.len().min(NAME_BYTES_MAX)].escape_ascii()),
    }
}

/// The command that creates this index, and one for each of its aliases.
pub fn commands_of(index: &IndexDefinition) -> Vec<Vec<&[u8]>> {
    let create = ["FT.CREATE", &index.name].into_iter().chain(index.arguments.iter().map(String::as_str));
    let aliases =
        index.aliases.iter().map(|alias| ["FT.ALIASUPDATE", alias, &index.name].map(str::as_bytes).into());
    [create.map(str::as_bytes).collect()].into_iter().chain(aliases).collect()
}

/// As a backup has it: the database in one byte, and those commands in RESP.
pub fn encode(index: &IndexDefinition) -> Vec<u8> {
    let mut out = vec![index.db];
    commands_of(index).iter().for_each(|command| protocol::encode_command(&mut out, command));
    out
}

/// The inverse of [`encode`].
pub fn decode(bytes: &[u8]) -> Result<IndexDefinition, String> {
    const MALFORMED: &str = "its definition is malformed";
    let ((db, mut rest), mut index) = (bytes.split_first().ok_or(MALFORMED)?, None::<IndexDefinition>);
    while !rest.is_empty() {
        let Ok(Some((protocol::Value::Array(words), len))) = protocol::decode(rest) else {
            return Err(MALFORMED.to_owned());
        };
        let arguments: Vec<_> = words.iter().skip(1).filter_map(protocol::Value::as_bytes).collect();
        match &mut index {
            None => index = Some(definition(*db, &arguments)?.0),
            Some(index) => index.aliases.push(index_name(arguments.first().ok_or(MALFORMED)?)?),
        }
        rest = &rest[len..];
    }
    index.ok_or_else(|| MALFORMED.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_in_backups_stays() {
        let stored = b"\x03*5\r\n$9\r\nFT.CREATE\r\n$3\r\na b\r\n$6\r\nSCHEMA\r\n$1\r\nt\r\n$3\r\nTAG\r\n";
        let (index, _) = definition(3, &[b"a b", b"SCHEMA", b"t", b"TAG"]).unwrap();
        assert_eq!((&encode(&index)[..], decode(stored)), (&stored[..], Ok(index.clone())));
        assert!((0..stored.len()).all(|len| decode(&stored[..len]).is_err()));

        let stored = [&stored[..], b"*3\r\n$14\r\nFT.ALIASUPDATE\r\n$1\r\nc\r\n$3\r\na b\r\n"].concat();
        let index = IndexDefinition { aliases: vec!["c".to_owned()], ..index };
        assert_eq!((encode(&index), decode(&stored)), (stored, Ok(index)));
    }
}
