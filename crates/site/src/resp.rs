//! Looks into encoded commands and replies without copying them.

/// Errors after which a command was not executed, or may be repeated if it is idempotent.
const TEMPORARY_ERRORS: &[&str] =
    &["TRYAGAIN", "CLUSTERDOWN", "INDOUBT", "LOADING", "NOREPLICAS", "MISCONF", "BUSY "];

/// The arguments of an encoded command.
pub fn arguments_of(mut command: &[u8]) -> Vec<&[u8]> {
    let mut words = Vec::new();
    while let Ok(Some((item, length))) = protocol::item(command) {
        if let protocol::Item::Bulk { bytes, .. } = item {
            words.push(bytes);
        }
        command = command.get(length..).unwrap_or_default();
    }
    words
}

/// The first error in a reply: the reply itself, or one of a transaction's.
pub fn error_in(mut reply: &[u8]) -> Option<String> {
    if !matches!(reply.first(), Some(b'-' | b'*')) {
        return None;
    }
    while let Ok(Some((item, length))) = protocol::item(reply) {
        if let protocol::Item::Line { kind: b'-', text } = item {
            return Some(String::from_utf8_lossy(text).into_owned());
        }
        reply = reply.get(length..).unwrap_or_default();
    }
    None
}

/// Whether a later attempt may not meet this error.
pub fn is_temporary(error: &str) -> bool {
    TEMPORARY_ERRORS.iter().any(|word| error.starts_with(word))
}

/// A command as it is sent.
pub fn encoded<A: AsRef<[u8]>>(words: &[A]) -> Vec<u8> {
    let mut command = Vec::new();
    protocol::encode_command(&mut command, words);
    command
}
