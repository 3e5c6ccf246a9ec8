//! Which arguments are secrets: the rules behind [`Command::is_secret`](crate::Command::is_secret).
//!
//! The slow log, COMMANDLOG and MONITOR ask for each argument, so every rule takes constant time. A rule
//! may hide an argument that only looks like a secret.

use crate::Args;

/// What is shown in place of a secret.
pub const REDACTED: &[u8] = b"(redacted)";

/// The directives whose values are secrets. This crate cannot see the table of directives, so the crate
/// `config` fails to compile unless all that it marks are here.
pub const DIRECTIVES: &[&str] = &[
    "backup-s3-access-key",
    "backup-s3-secret-key",
    "backup-s3-session-token",
    "masterauth",
    "masteruser",
    "cluster-secret",
    "cluster-secret-also",
    "rename-command",
    "requirepass",
    "user",
    // Those of Redis and Valkey, which clients may send although they have no effect.
    "primaryauth",
    "primaryuser",
    "tls-client-key-file-pass",
    "tls-key-file-pass",
];

/// `CONFIG SET directive value [directive value ...]`.
pub(crate) fn in_config_set(args: Args<'_>, index: usize) -> bool {
    index >= 3 && DIRECTIVES.iter().any(|name| args.is(index - 1, name))
}

/// `HELLO version ... AUTH user password`.
pub(crate) fn in_hello(args: Args<'_>, index: usize) -> bool {
    (1..=2).any(|back| index >= 2 + back && args.is(index - back, "auth"))
}

/// `MIGRATE host port key db timeout ... AUTH password` or `AUTH2 user password`.
pub(crate) fn in_migrate(args: Args<'_>, index: usize) -> bool {
    const FIRST_OPTION: usize = 6;
    let follows = |option, back| index >= FIRST_OPTION + back && args.is(index - back, option);
    follows("auth", 1) || follows("auth2", 1) || follows("auth2", 2)
}

/// A command that is given as arguments from `start` on, as to `COMMAND GETKEYS`.
pub(crate) fn in_quoted_command(args: Args<'_>, index: usize, start: usize) -> bool {
    if index <= start {
        return false;
    }
    let quoted = Args::new(args.tail(start));
    match crate::find(quoted) {
        // A container may quote yet another command, to any depth.
        Ok(command) if !command.name.contains('|') => (command.is_secret)(quoted, index - start),
        // Nothing is known of the arguments of a malformed command.
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_other_arguments_are_not() {
        for line in [
            "CONFIG SET cluster-secret * hz 10 PRIMARYAUTH *",
            "CONFIG SET tls-key-file-pass * user * rename-command *",
            "HELLO 3 SETNAME n AUTH * *",
            "MIGRATE h 1 k 0 5 COPY AUTH * KEYS a",
            "MIGRATE auth 1 auth2 0 5 AUTH2 * * REPLACE",
            "COMMAND GETKEYS MIGRATE h 1 k 0 5 AUTH *",
            "COMMAND GETKEYSANDFLAGS SET auth v",
            "COMMAND GETKEYS CONFIG * * *",
            "ACL DRYRUN ann AUTH * *",
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let args = Args::new(&words);
            let command = crate::find(args).expect(line);
            for (index, word) in words.iter().enumerate() {
                assert_eq!((command.is_secret)(args, index), *word == b"*", "{line}: {index}");
            }
        }
    }
}
