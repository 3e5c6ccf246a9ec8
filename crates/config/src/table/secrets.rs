//! The directives whose values are secrets: no log, report or error shows them.

use super::{DIRECTIVES, Directive, same};
use crate::value::Kind;

// The command logs hide the values of CONFIG SET by a list of their own, which must not lack a secret.
const _: () = {
    let mut index = 0;
    while index < DIRECTIVES.len() {
        let directive = &DIRECTIVES[index];
        assert!(
            directive.is_secret() == is_hidden_in_commands(directive.name),
            "commands::secrets::DIRECTIVES must name exactly the directives that the table marks as secrets"
        );
        index += 1;
    }
};

impl Directive {
    /// Whether its value is a secret. `store` has the kind of one only because that holds lines of text.
    pub const fn is_secret(&self) -> bool {
        matches!(self.kind, Kind::Secret) && !same(self.name.as_bytes(), b"store")
    }
}

const fn is_hidden_in_commands(name: &str) -> bool {
    let mut rest = commands::secrets::DIRECTIVES;
    while let [first, others @ ..] = rest {
        if same(first.as_bytes(), name.as_bytes()) {
            return true;
        }
        rest = others;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis_only::{IGNORED, UNSUPPORTED};

    #[test]
    fn the_credentials_among_the_directives_of_redis_are_hidden() {
        let names = UNSUPPORTED.iter().map(|row| row.names).chain([IGNORED]).flat_map(str::split_whitespace);
        let credentials: Vec<_> =
            names.filter(|name| name.ends_with("auth") || name.ends_with("pass")).collect();
        assert_eq!(credentials.len(), 2, "{credentials:?}");
        assert!(credentials.iter().all(|name| is_hidden_in_commands(name)), "{credentials:?}");
    }
}
