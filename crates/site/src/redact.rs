//! Makes the error of another server fit for INFO, status and the log.
//!
//! Servers echo what they were sent: Redis the arguments of an unknown command, S3 the key id and the signed request.
//! An echo may be cut short or escaped, so parts of a secret are hidden as well as the whole.

use std::collections::HashSet;

/// The most characters in a line. The cluster map keeps such lines.
pub const LINE_CHARS_MAX: usize = 500;
/// Any run of this many bytes from a secret is hidden. Shorter runs occur in ordinary text by chance.
const RUN_BYTES_MIN: usize = 8;
const MASK: &str = "(redacted)";

/// Returns `text` as one line of at most [`LINE_CHARS_MAX`] characters, without the `secrets`. Empty secrets are ignored.
pub fn line(text: &str, secrets: &[&str]) -> String {
    let text = without_controls(text);
    let mut is_hidden = vec![false; text.len()];
    for form in secrets.iter().filter(|it| !it.trim().is_empty()).flat_map(|it| forms(it)) {
        let length = form.len().min(RUN_BYTES_MIN);
        let runs: HashSet<&[u8]> = form.as_bytes().windows(length).collect();
        for (at, _) in text.as_bytes().windows(length).enumerate().filter(|(_, run)| runs.contains(run)) {
            is_hidden[at..at + length].fill(true);
        }
    }
    let mut line = String::new();
    let mut was_hidden = false;
    for (at, character) in text.char_indices() {
        let hides = is_hidden[at..at + character.len_utf8()].contains(&true);
        match (hides, was_hidden) {
            (false, _) => line.push(character),
            (true, false) => line.push_str(MASK),
            (true, true) => {}
        }
        was_hidden = hides;
    }
    line.chars().take(LINE_CHARS_MAX).collect()
}

fn without_controls(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// The ways in which a secret is echoed: plain, with backslashes, in a URL, in XML, and as S3's spaced hexadecimal.
fn forms(secret: &str) -> [String; 6] {
    let in_url = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    [
        without_controls(secret),
        secret.as_bytes().escape_ascii().to_string(),
        secret.escape_debug().to_string(),
        secret.bytes().map(in_url).collect(),
        secret.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;"),
        secret.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" "),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_echo_is_hidden_in_any_form() {
        for (secret, echo) in [
            ("hunter2", "hunter2"),
            ("a-long-password-that-is-cut", "a-long-passw"),
            ("two\r\nlines", "two  lines"),
            ("gr\u{fc}n'", "gr\\xc3\\xbcn\\'"),
            ("gr\u{fc}n", "gr\u{fc}n"),
            ("ab/cd+ef=", "ab%2Fcd%2Bef%3D"),
            ("a<b&c", "a&lt;b&amp;c"),
            ("token", "74 6f 6b 65 6e"),
        ] {
            assert_eq!(
                line(&format!("ERR [{echo}] [{echo}]"), &["", secret]),
                "ERR [(redacted)] [(redacted)]"
            );
        }
    }

    #[test]
    fn secrets_that_overlap_leave_nothing() {
        assert_eq!(line("got abcdef.", &["abcd", "cdef"]), "got (redacted).");
    }

    #[test]
    fn the_line_is_bounded_after_the_secret_is_hidden() {
        let text = format!("{}hunter2\r\nmore", "\u{e9}".repeat(LINE_CHARS_MAX - 3));
        assert_eq!(line(&text, &["hunter2"]), format!("{}(re", "\u{e9}".repeat(LINE_CHARS_MAX - 3)));
        assert_eq!(line("one\r\ntwo", &[]), "one  two");
    }
}
