//! MONITOR: the lines sent to monitoring clients. The `node` crate keeps track of those clients.

use super::rows::{ADMIN, EMPTY};
use crate::secrets::REDACTED;
use crate::{Args, Command, ConnectionOp, Flags, Properties, Run};
use std::io::Write;
use stdx::Wall;

/// The error for MONITOR inside a transaction.
pub const DENIED: &str = "ERR MONITOR isn't allowed for DENY BLOCKING client";
/// The error for a key command from a monitoring client, which Redis treats as a replica.
pub const NO_KEYS: &str = "ERR Replica can't interact with the keyspace";

/// The source shown for commands that scripts call.
pub const SCRIPT: &str = "lua";

/// The row.
pub(super) const MONITOR: Command = Command {
    name: "monitor",
    flags: ADMIN,
    since: "1.0.0",
    summary: "Listens for all requests received by the server in real-time.",
    properties: Properties::CHANGES_CLIENT_INFO,
    run: Run::Connection(ConnectionOp::Monitor),
    ..EMPTY
};

/// Whether commands of this kind are shown.
pub fn shows(command: &Command) -> bool {
    !command.flags.has_any(Flags::ADMIN.with(Flags::SKIP_MONITOR))
}

/// Whether a monitoring client may run this command.
pub fn allows(command: &Command) -> bool {
    !command.flags.has_any(Flags::WRITE.with(Flags::READONLY).with(Flags::MAY_REPLICATE))
}

/// The line for a command: time, client and arguments, with secrets redacted.
pub fn line(now: Wall, db: u8, addr: &str, args: Args<'_>) -> Vec<u8> {
    let seconds = now.0 / 1_000;
    let micros = now.0 % 1_000 * 1_000;
    let mut line = format!("+{seconds}.{micros:06} [{db} {addr}]").into_bytes();
    let command = crate::find(args).ok();
    for (at, arg) in args.iter().enumerate() {
        let is_secret = command.is_some_and(|command| (command.is_secret)(args, at));
        line.extend_from_slice(b" \"");
        escape(if is_secret { REDACTED } else { arg }, &mut line);
        line.push(b'"');
    }
    line.extend_from_slice(b"\r\n");
    line
}

/// As Redis's `sdscatrepr`.
fn escape(arg: &[u8], out: &mut Vec<u8>) {
    for byte in arg {
        match byte {
            b'\\' | b'"' => out.extend_from_slice(&[b'\\', *byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            b' '..=b'~' => out.push(*byte),
            _ => write!(out, "\\x{byte:02x}").expect("a vector takes everything"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(argv: &[&[u8]], expected: &str) {
        let line = line(Wall(1_795_818_497_235), 3, "127.0.0.1:34190", Args::new(argv));
        let expected = format!("+1795818497.235000 [3 127.0.0.1:34190] {expected}\r\n");
        assert_eq!(line.escape_ascii().to_string(), expected.as_bytes().escape_ascii().to_string());
    }

    #[test]
    fn lines_are_those_of_redis() {
        check(&[b"set", b"k", b"a b"], r#""set" "k" "a b""#);
        check(&[b"a\0\x01\n\r\t\x07\x08\"\\\xff"], r#""a\x00\x01\n\r\t\a\b\"\\\xff""#);
        check(&[b"AUTH", b"user", b"secret"], r#""AUTH" "(redacted)" "(redacted)""#);
        check(
            &[b"HELLO", b"2", b"AUTH", b"user", b"secret", b"SETNAME", b"y"],
            r#""HELLO" "2" "AUTH" "(redacted)" "(redacted)" "SETNAME" "y""#,
        );
        check(
            &[b"MIGRATE", b"h", b"1", b"k", b"0", b"5", b"AUTH", b"secret"],
            r#""MIGRATE" "h" "1" "k" "0" "5" "AUTH" "(redacted)""#,
        );
        check(&[b"HELLO", b"auth"], r#""HELLO" "auth""#);
        check(&[b"GET", b"auth", b"x"], r#""GET" "auth" "x""#);
    }
}
