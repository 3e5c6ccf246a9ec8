//! Takes the secrets among the arguments out of the process list, which every user of the machine can read.

use process::command_line;
use process::console::complain;
use std::os::unix::ffi::OsStrExt;

/// No secret is shorter, so the arguments still fit into their place.
const MASK: &[u8] = b"*";

/// Hides passwords and other secrets in the process list, and warns if it cannot. Call it before any thread is
/// started. Afterwards `std::env::args` may be garbled.
pub fn hide_secrets() {
    let given: Vec<&[u8]> = command_line::original().iter().map(|argument| argument.as_bytes()).collect();
    let shown = masked(&given);
    if shown != given
        && let Err(error) = command_line::show(&shown)
    {
        complain(&format!(
            "warning: a secret among the arguments stays in the process list ({error}); \
             give it in a file or the environment instead"
        ));
    }
}

/// The arguments without secrets. A value may have several words, so all up to the next flag count as one.
fn masked(arguments: &[&[u8]]) -> Vec<Vec<u8>> {
    let mut is_secret = false;
    let mut mask = |argument: &[u8]| {
        let (flag, value) = split_flag(argument);
        if let Some(name) = flag.strip_prefix(b"--") {
            let name = name.strip_suffix(b"=").unwrap_or(name).trim_ascii_end();
            is_secret =
                commands::secrets::DIRECTIVES.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
        }
        if is_secret && !value.is_empty() {
            [flag, MASK].concat()
        } else {
            [flag, &without_credentials(value)].concat()
        }
    };
    arguments.iter().map(|argument| mask(argument)).collect()
}

/// Splits `--name=value` and `"--name value"` before the value. Any other argument is all flag or all value.
fn split_flag(argument: &[u8]) -> (&[u8], &[u8]) {
    let end = argument.iter().position(|byte| b"= ".contains(byte)).map_or(argument.len(), |at| at + 1);
    argument.split_at(if argument.starts_with(b"--") { end } else { 0 })
}

/// Masks what precedes the last `@` in `scheme://credentials@host` and in `user:password@host`.
fn without_credentials(value: &[u8]) -> Vec<u8> {
    let (before, host) = value.split_at(value.iter().rposition(|byte| *byte == b'@').unwrap_or(0));
    let Some(colon) = before.iter().position(|byte| *byte == b':') else { return value.to_vec() };
    let scheme = if before[colon..].starts_with(b"://") { &before[..colon + 3] } else { &[] };
    if scheme == before { value.to_vec() } else { [scheme, MASK, host].concat() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_in_every_form_of_a_flag_and_in_urls() {
        for (given, expected) in [
            ("server|--requirepass|pw|--port|1", "server|--requirepass|*|--port|1"),
            ("server|--cluster-secret=a=b|--MasterAuth pw", "server|--cluster-secret=*|--MasterAuth *"),
            ("server|--user|app|on|>pw|--dir|d", "server|--user|*|*|*|--dir|d"),
            ("server|--requirepass||--requirepass=", "server|--requirepass||--requirepass="),
            ("server|--tls-key-file-pass|-pw", "server|--tls-key-file-pass|*"),
            ("import|rediss://u:p@ss@host:1|--to=redis://pw@h", "import|rediss://*@host:1|--to=redis://*@h"),
            ("backup|--from|u:pw@host|a@b.rdb", "backup|--from|*@host|a@b.rdb"),
            ("import|redis://@h|--backup-schedule|@daily", "import|redis://@h|--backup-schedule|@daily"),
        ] {
            let given: Vec<&[u8]> = given.split('|').map(str::as_bytes).collect();
            assert_eq!(String::from_utf8_lossy(&masked(&given).join(&b'|')), expected);
        }
    }
}
