//! Why a rule of `ACL SETUSER` is refused, and how arguments are grouped into rules.

use std::fmt;

/// Why a rule is refused. `to_string` is Redis's text (`ACLSetUserStringError`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RuleError {
    /// No such command or category.
    Unknown,
    /// Not a rule, or a pattern with blanks.
    Syntax,
    /// A pattern of keys where all keys are allowed already.
    AllKeys,
    /// A pattern of channels where all channels are allowed already.
    AllChannels,
    /// A password to remove that the user does not have.
    NoSuchPassword,
    /// Not a digest.
    BadHash,
    /// A first argument of a subcommand.
    OfSubcommand,
    /// A number that no database can have.
    DatabaseRange,
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RuleError::Unknown => "Unknown command or category name in ACL",
            RuleError::Syntax => "Syntax error",
            RuleError::DatabaseRange => "The provided database ID is out of range",
            RuleError::AllKeys => {
                "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any \
                 effect. Try 'resetkeys' to start with an empty list of patterns"
            }
            RuleError::AllChannels => {
                "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
                 effect. Try 'resetchannels' to start with an empty list of channels"
            }
            RuleError::NoSuchPassword => "The password you are trying to remove from the user does not exist",
            RuleError::BadHash => {
                "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
            }
            RuleError::OfSubcommand => "Allowing first-arg of a subcommand is not supported",
        })
    }
}

impl std::error::Error for RuleError {}

/// Whether a name or pattern has a character that the format of rules cannot hold.
pub(super) fn has_blanks(text: &[u8]) -> bool {
    text.iter().any(|byte| matches!(byte, b' ' | b'\t'..=b'\r' | 0))
}

/// Joins selectors that span several arguments; the error is the argument that opens an unclosed one.
pub(super) fn merge_selectors<'a>(argv: &[&'a [u8]]) -> Result<Vec<std::borrow::Cow<'a, [u8]>>, &'a [u8]> {
    let mut rules = Vec::with_capacity(argv.len());
    let mut open: Option<(&[u8], Vec<u8>)> = None;
    for &arg in argv {
        match &mut open {
            Some((_, selector)) => {
                selector.push(b' ');
                selector.extend_from_slice(arg);
            }
            None if arg.first() == Some(&b'(') && arg.last() != Some(&b')') => {
                open = Some((arg, arg.to_vec()));
                continue;
            }
            None => {
                rules.push(arg.into());
                continue;
            }
        }
        if arg.last() == Some(&b')')
            && let Some((_, selector)) = open.take()
        {
            rules.push(selector.into());
        }
    }
    match open {
        Some((start, _)) => Err(start),
        None => Ok(rules),
    }
}

/// Whether a user's description has a selector in which a rule ends in a parenthesis. Release 0.1 refuses it.
pub fn has_inner_parenthesis(description: &[u8]) -> bool {
    let argv: Vec<&[u8]> = description.split(|byte| *byte == b' ').collect();
    merge_selectors(&argv).unwrap_or_default().iter().any(|rule| match &rule[..] {
        [b'(', rules @ .., b')'] => rules.split(u8::is_ascii_whitespace).any(|rule| rule.ends_with(b")")),
        _ => false,
    })
}

/// Whether a user's description names a command that release 0.2 lacks. That release could not load the user.
pub fn names_new_command(description: &[u8]) -> bool {
    const NEW: &str = "ft.aliasadd ft.aliasdel ft.aliaslist ft.aliasupdate ft.alter ft.cursor ft.explain ft.explaincli \
                       ft.hybrid ft.tagvals placement resync";
    description.split(|byte| *byte == b' ').any(|rule| {
        let [b'+' | b'-', name @ ..] = rule.strip_prefix(b"(").unwrap_or(rule) else { return false };
        let name = name.split(|byte| matches!(byte, b'|' | b')')).next().unwrap_or_default();
        NEW.split(' ').any(|new| name.eq_ignore_ascii_case(new.as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_are_joined() {
        let merged = |text: &str| {
            let argv: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
            merge_selectors(&argv)
                .map(|rules| {
                    rules.iter().map(|rule| String::from_utf8_lossy(rule).into_owned()).collect::<Vec<_>>()
                })
                .map_err(|arg| String::from_utf8_lossy(arg).into_owned())
        };
        assert_eq!(merged("on (+get ~a) off"), Ok(vec!["on".into(), "(+get ~a)".into(), "off".into()]));
        assert_eq!(merged("(+get) ( ~b )"), Ok(vec!["(+get)".into(), "( ~b )".into()]));
        assert_eq!(merged("on (+get (~b"), Err("(+get".into()));
        assert!(has_blanks(b"a b") && has_blanks(b"a\0") && !has_blanks(b"a|b"));
    }
}
