//! What arguments commands take, for COMMAND DOCS and the documentation.
//!
//! The lines of `syntax.txt` use the usual notation: `[ ]` is optional, `< | >` is a choice, `...` repeats
//! the item or `{ }` group before it, and upper-case words are literal tokens. An argument's type follows
//! from its name, unless it is given explicitly (`start:string`).

use crate::Command;
use protocol::Reply;
use std::collections::HashMap;
use std::sync::LazyLock;

static LINES: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("syntax.txt").lines();
    lines.map(|line| line.split_once(' ').unwrap_or((line, ""))).collect()
});

/// The types that arguments can have besides `string`, each with the names that mean it.
const TYPES: [(&str, &str); 5] = [
    ("key", "key key1 key2 newkey source sourcekey src destination destkey dst"),
    ("double", "height width radius latitude longitude score timeout error error-rate float"),
    ("pattern", "pattern"),
    ("unix-time", "unix-time-seconds unix-time-milliseconds"),
    (
        "integer",
        "bit bits bucketsize capacity client-id cluster-bus-port config-epoch count cursor db decrement destination-db end \
         end-slot entries-added entries-read expansion frequency increment index index1 index2 iterator len limit \
         maxiterations milliseconds ms num-matches numfields numkeys numlocal numreplicas offset port protover rank seconds \
         numvertices slot start start-slot stop ttl version weight max-burst numids period quantity",
    ),
];

/// One argument, or several that belong together.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Argument {
    /// Its name in COMMAND DOCS.
    pub name: String,
    /// Its type in COMMAND DOCS: `key`, `integer`, `pure-token`, `oneof`, `block` and so on.
    pub kind: &'static str,
    /// The token before it, or the whole of a pure token.
    pub token: Option<&'static str>,
    /// Whether it may be left out.
    pub is_optional: bool,
    /// Whether it may be repeated.
    pub is_multiple: bool,
    /// Whether its token is repeated too.
    pub repeats_token: bool,
    /// The choices of a `oneof`, or the members of a `block`.
    pub parts: Vec<Argument>,
}

/// The arguments of a command as people read them.
pub(crate) fn syntax(command: &Command) -> String {
    let line = LINES.get(command.name).copied().unwrap_or_default();
    line.split(' ').map(|word| typed(word).map_or(word, |(name, _)| name)).collect::<Vec<_>>().join(" ")
}

/// Appends the arguments to a map of COMMAND DOCS; nothing if there are none.
pub(crate) fn write_arguments(command: &Command, reply: &mut Reply<'_>) {
    let arguments = arguments_of(command);
    reply.bulk(b"arguments");
    reply.array(arguments.len());
    let mut keys = 0;
    let specs = command.keys.specs().len();
    arguments.iter().for_each(|argument| write(argument, &mut keys, specs, reply));
}

/// Whether COMMAND DOCS lists arguments for this command.
pub(crate) fn has_arguments(command: &Command) -> bool {
    LINES.get(command.name).is_some_and(|line| !line.is_empty())
}

/// The arguments of a command, in their order.
pub fn arguments_of(command: &Command) -> Vec<Argument> {
    let line: &'static str = LINES.get(command.name).copied().unwrap_or_default();
    let mut words = Words(line);
    sequence(&mut words)
}

fn write(argument: &Argument, keys: &mut usize, specs: usize, reply: &mut Reply<'_>) {
    let flags = [
        (argument.is_optional, "optional"),
        (argument.is_multiple, "multiple"),
        (argument.repeats_token, "multiple_token"),
    ];
    let flags: Vec<&str> = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect();
    let is_key = argument.kind == "key" && specs > 0;
    let optional = [is_key, argument.token.is_some(), !flags.is_empty(), !argument.parts.is_empty()];
    reply.map(2 + optional.iter().filter(|is_there| **is_there).count());
    for (name, text) in [("name", &*argument.name), ("type", argument.kind)] {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    if is_key {
        reply.bulk(b"key_spec_index");
        reply.integer((*keys).min(specs - 1) as i64);
        *keys += 1;
    }
    if let Some(token) = argument.token {
        reply.bulk(b"token");
        reply.bulk(token.trim_matches('"').as_bytes());
    }
    if !flags.is_empty() {
        reply.bulk(b"flags");
        reply.set(flags.len());
        flags.iter().for_each(|flag| reply.simple(flag));
    }
    if !argument.parts.is_empty() {
        reply.bulk(b"arguments");
        reply.array(argument.parts.len());
        argument.parts.iter().for_each(|part| write(part, keys, specs, reply));
    }
}

/// What is left of a line.
struct Words(&'static str);

impl Words {
    fn peek(&self) -> &'static str {
        let rest = self.0.trim_start();
        if rest.starts_with(['[', ']', '<', '>', '{', '}', '|']) {
            return &rest[..1];
        }
        let end = rest.find([' ', ']', '>', '}']).unwrap_or(rest.len());
        &rest[..end]
    }

    fn next(&mut self) -> &'static str {
        let word = self.peek();
        self.0 = &self.0.trim_start()[word.len()..];
        word
    }
}

/// Up to a closing bracket, a bar or the end.
fn sequence(words: &mut Words) -> Vec<Argument> {
    let mut arguments = Vec::new();
    while !matches!(words.peek(), "" | "]" | ">" | "}" | "|") {
        let mut argument = single(words);
        if words.peek() == "..." {
            words.next();
            argument.is_multiple = true;
        }
        arguments.push(argument);
    }
    arguments
}

fn single(words: &mut Words) -> Argument {
    match words.next() {
        "[" => Argument { is_optional: true, ..choice(words) },
        "<" => choice(words),
        "{" => {
            let group = choice(words);
            // A token with its argument, both repeated.
            Argument { repeats_token: group.token.is_some(), ..group }
        }
        word if is_token(word) => {
            let has_argument = words.peek() == "<" || is_name(words.peek());
            let argument = if has_argument { single(words) } else { Argument::default() };
            let alone =
                Argument { name: word.to_ascii_lowercase(), kind: "pure-token", ..Argument::default() };
            Argument { token: Some(word), ..if has_argument { argument } else { alone } }
        }
        word => {
            let known =
                || TYPES.iter().find(|(_, names)| names.split_ascii_whitespace().any(|name| name == word));
            let (name, kind) = typed(word).unwrap_or((word, known().map_or("string", |(kind, _)| kind)));
            Argument { name: name.to_owned(), kind, ..Argument::default() }
        }
    }
}

/// What stands between brackets, the closing one included.
fn choice(words: &mut Words) -> Argument {
    let mut ways = vec![together(sequence(words))];
    while words.next() == "|" {
        ways.push(together(sequence(words)));
    }
    if ways.len() == 1 { ways.swap_remove(0) } else { group("oneof", ways) }
}

fn together(mut arguments: Vec<Argument>) -> Argument {
    if arguments.len() == 1 { arguments.swap_remove(0) } else { group("block", arguments) }
}

fn group(kind: &'static str, parts: Vec<Argument>) -> Argument {
    let name = parts.iter().map(|part| &*part.name).collect::<Vec<_>>().join("-");
    Argument { name, kind, parts, ..Argument::default() }
}

fn is_token(word: &str) -> bool {
    !word.contains(|character: char| character.is_ascii_lowercase())
}

fn is_name(word: &str) -> bool {
    word != "..." && !is_token(word)
}

/// A name with its type after a colon.
fn typed(word: &str) -> Option<(&str, &'static str)> {
    let (name, kind) = word.split_once(':')?;
    let kinds = ["string"].into_iter().chain(TYPES.iter().map(|(kind, _)| *kind));
    Some((name, kinds.into_iter().find(|known| *known == kind)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::all;

    /// Fewest arguments, and whether there may be more.
    fn words_of(arguments: &[Argument]) -> (usize, bool) {
        arguments.iter().map(words_of_one).fold((0, false), |sum, one| (sum.0 + one.0, sum.1 | one.1))
    }

    fn words_of_one(argument: &Argument) -> (usize, bool) {
        let (least, may_vary) = match argument.kind {
            "oneof" => {
                let ways: Vec<(usize, bool)> = argument.parts.iter().map(words_of_one).collect();
                let least = ways.iter().map(|way| way.0).min().unwrap_or(0);
                (least, ways.iter().any(|way| way.1 || way.0 != least))
            }
            "block" => words_of(&argument.parts),
            "pure-token" => (0, false),
            _ => (1, false),
        };
        let least = least + usize::from(argument.token.is_some());
        if argument.is_optional { (0, true) } else { (least, may_vary || argument.is_multiple) }
    }

    #[test]
    fn every_command_says_what_it_takes() {
        assert_eq!(LINES.len(), all().len());
        let mut wrong = Vec::new();
        // These accept arguments that are ignored, or count them themselves.
        let is_exact = |command: &&Command| {
            !["ft.info", "ft.tagvals", "quit", "psync", "replconf", "hotkeys|start"].contains(&command.name)
        };
        for command in all().iter().filter(|command| command.subcommands.is_empty()).filter(is_exact) {
            let (least, may_vary) = words_of(&arguments_of(command));
            let least = (least + 1 + command.name.matches('|').count()) as i32;
            let arity = if may_vary { -least } else { least };
            if arity != command.arity {
                wrong.push(format!("{} {}: {arity}, not {}", command.name, syntax(command), command.arity));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
