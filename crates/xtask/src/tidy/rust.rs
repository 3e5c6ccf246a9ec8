//! Rules for one Rust source file.

use proc_macro2::{Delimiter, TokenStream, TokenTree};

const FILE_LINES_MAX: usize = 600;
const FUNCTION_LINES_MAX: usize = 70;
/// A reason for a long file stands in its first lines.
const FILE_REASON_WITHIN: usize = 40;
/// A reason for a long function stands in the lines above it.
const FUNCTION_REASON_WITHIN: usize = 6;

const FILE_REASON: &str = "// long file: ";
const FUNCTION_REASON: &str = "// long function: ";

/// Words of unfinished work, in code or comment. Written in halves, or this file would break its own rule.
const UNFINISHED: &[&str] = &[
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("todo", "!"),
    concat!("unimplemented", "!"),
    concat!("dbg", "!"),
];

/// Modules that may hold `unsafe`. Each block there has a SAFETY comment and a test; docs/internals/testing.md says which
/// tests run under a memory checker.
const UNSAFE_MODULES: &[&str] = &[
    "crates/instructions/src/entropy.rs",
    "crates/process/src/allocator.rs",
    "crates/process/src/executable.rs",
    "crates/process/src/huge_pages.rs",
    "crates/process/src/usage.rs",
    "crates/net/src/io/poll/aio.rs",
    "crates/net/src/io/uring/long_reads.rs",
    "crates/net/src/io/uring/sys.rs",
    "crates/net/src/io/uring/sys/buffers.rs",
    "crates/node/src/execute/script/fiber.rs",
    "crates/protocol/src/append.rs",
    "crates/scripting/build.rs",
    "crates/scripting/src/bridge.rs",
    "crates/scripting/src/bridge/entry.rs",
    "crates/scripting/src/bridge/native.rs",
    "crates/scripting/src/checkpoint.rs",
    "crates/stdx/src/allocator.rs",
    "crates/stdx/src/carryless.rs",
    "crates/stdx/src/clock.rs",
    "crates/stdx/src/heap.rs",
    "crates/stdx/src/heap/blocks.rs",
    "crates/stdx/src/heap/owned.rs",
    "crates/stdx/src/heap/sanitizer.rs",
    "crates/stdx/src/heap/sanitizer/tests.rs",
    "crates/stdx/src/heap/span.rs",
    "crates/stdx/src/heap/spans.rs",
    "crates/stdx/src/heap/tests.rs",
    "crates/stdx/src/prefetch.rs",
    "crates/search/src/vector/distance.rs",
    "crates/store/src/compression/lz4.rs",
    "crates/store/src/compression/zstd.rs",
    "crates/store/src/record.rs",
    "crates/store/src/record/alias.rs",
    "crates/store/src/sorted_set.rs",
    // Safe code that the three above rely on: the size of a record's block, and how long an alias is kept.
    "crates/store/src/record/encoding.rs",
    "crates/store/src/record/form.rs",
    "crates/store/src/members.rs",
    "crates/store/src/sorted_set/order.rs",
    // Likewise for `uring/sys.rs`: where a receive buffer lies, and which bytes a send covers.
    "crates/net/src/io/uring/sizing.rs",
    "crates/net/src/io/uring/outgoing.rs",
];

/// All findings of one file.
pub(crate) fn check(name: &str, source: &str, tokens: TokenStream) -> Vec<String> {
    let lines: Vec<&str> = source.lines().collect();
    let mut findings = Vec::new();
    if !source.starts_with("//!") {
        findings.push(format!("{name}:1: does not open with `//!` and the file's job"));
    }
    let excused = lines.iter().take(FILE_REASON_WITHIN).any(|line| has_reason(line, FILE_REASON));
    if lines.len() > FILE_LINES_MAX && !excused {
        findings.push(format!(
            "{name}: {} lines; above {FILE_LINES_MAX} wants `{FILE_REASON}reason`",
            lines.len()
        ));
    }
    for (index, line) in lines.iter().enumerate() {
        let at = format!("{name}:{}", index + 1);
        findings.extend(
            UNFINISHED.iter().filter(|word| has_word(line, word)).map(|word| format!("{at}: {word}")),
        );
    }
    check_tokens(name, &lines, tokens, &mut findings);
    findings
}

/// Finds `unsafe` and long functions. Unlike the syntax tree, tokens also show what is inside macros.
fn check_tokens(name: &str, lines: &[&str], tokens: TokenStream, findings: &mut Vec<String>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    for (index, token) in tokens.iter().enumerate() {
        match token {
            TokenTree::Group(group) => check_tokens(name, lines, group.stream(), findings),
            TokenTree::Ident(word) if word == "unsafe" && !UNSAFE_MODULES.contains(&name) => {
                let line = word.span().start().line;
                findings.push(format!("{name}:{line}: `unsafe` outside the modules that may hold it"));
            }
            TokenTree::Ident(word) if word == "fn" => {
                let start = word.span().start().line;
                let length = body_end(&tokens[index + 1..]).map_or(0, |end| end - start + 1);
                let above = &lines[start.saturating_sub(FUNCTION_REASON_WITHIN + 1)..start];
                if length > FUNCTION_LINES_MAX && !above.iter().any(|line| has_reason(line, FUNCTION_REASON))
                {
                    findings.push(format!(
                        "{name}:{start}: a function of {length} lines; above {FUNCTION_LINES_MAX} wants `{FUNCTION_REASON}reason`"
                    ));
                }
            }
            _ => {}
        }
    }
}

/// The last line of a function, from the tokens after its `fn`. Function types and declarations have none.
fn body_end(tokens: &[TokenTree]) -> Option<usize> {
    if let TokenTree::Group(_parameters) = tokens.first()? {
        return None;
    }
    for token in tokens {
        match token {
            TokenTree::Group(body) if body.delimiter() == Delimiter::Brace => {
                return Some(body.span().end().line);
            }
            TokenTree::Punct(end) if end.as_char() == ';' => break,
            _ => {}
        }
    }
    None
}

fn has_word(line: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(start, _)| {
        !line[..start].ends_with(is_part) && !line[start + word.len()..].starts_with(is_part)
    })
}

fn has_reason(line: &str, marker: &str) -> bool {
    line.trim_start().strip_prefix(marker).is_some_and(|reason| !reason.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, source: &str) -> Vec<String> {
        super::check(name, source, source.parse().expect(source))
    }

    fn function(lines: usize, above: &str) -> String {
        format!("//! Job.\n{above}\nfn long() {{\n{}}}\n", "    let x = \"{\";\n".repeat(lines - 2))
    }

    #[test]
    fn functions_are_measured_by_their_braces() {
        assert!(check("a.rs", &function(FUNCTION_LINES_MAX, "")).is_empty());
        assert_eq!(check("a.rs", &function(FUNCTION_LINES_MAX + 1, "")).len(), 1);
        assert!(check("a.rs", &function(FUNCTION_LINES_MAX + 1, "// long function: a table")).is_empty());
        assert_eq!(check("a.rs", &function(FUNCTION_LINES_MAX + 1, "// long function: ")).len(), 1);
    }

    #[test]
    fn types_of_functions_and_functions_without_bodies_are_short() {
        let padding = "    field: u8,\n".repeat(FUNCTION_LINES_MAX);
        let field = format!("//! Job.\nstruct S {{\n    run: fn(&[u8; 4]) -> u8,\n{padding}}}\n");
        assert!(check("a.rs", &field).is_empty());
        let declared = format!("//! Job.\ntrait T {{\n    fn f(&self, x: [u8; 4]);\n{padding}}}\n");
        assert!(check("a.rs", &declared).is_empty());
    }

    #[test]
    fn every_rule_finds_its_case() {
        let unfinished = format!("//! Job.\n// {} later\n", UNFINISHED[0]);
        for source in ["fn main() {}\n", unfinished.as_str(), "//! Job.\nunsafe fn f() {}\n"] {
            assert_eq!(check("a.rs", source).len(), 1, "{source}");
        }
        let long = format!("//! Job.\n{}", "\n".repeat(FILE_LINES_MAX));
        assert_eq!(check("a.rs", &long).len(), 1);
        assert!(check("a.rs", &format!("//! Job.\n// long file: one table\n{long}")).is_empty());
        assert!(check("a.rs", "//! Job: unsafe is a word here.\nconst X: &str = \"unsafe\";\n").is_empty());
    }
}
