//! A command's arguments as the logs show them: shortened as in Redis's slow log, and without secrets.
//!
//! Arguments are often kept and seldom logged, so [`shorten`] only copies, and [`render`] adds the markers.
//! The form between the two is `count u32`, then `length u32 | first bytes` of each argument that is shown.

use commands::{Args, Command};

/// Arguments beyond this are summed up in the last one.
const ARGUMENTS_MAX: usize = 32;
/// Longer arguments are cut.
const ARGUMENT_BYTES_MAX: usize = 128;

/// Appends the short form of a command.
pub(crate) fn shorten(command: &Command, args: Args<'_>, out: &mut Vec<u8>) {
    let encode = |number: usize| u32::try_from(number).unwrap_or(u32::MAX).to_le_bytes();
    out.extend_from_slice(&encode(args.len()));
    for (index, arg) in args.iter().enumerate().take(shown_of(args.len())) {
        let arg = if commands::acl::is_secret(command, args, index) { b"(redacted)" } else { arg };
        out.extend_from_slice(&encode(arg.len()));
        out.extend_from_slice(&arg[..arg.len().min(ARGUMENT_BYTES_MAX)]);
    }
}

/// Takes one command's short form off `bytes`. `None` if it is cut off, as one from a link may be.
pub(crate) fn render(bytes: &mut &[u8]) -> Option<Vec<Vec<u8>>> {
    let count = take_number(bytes)?;
    let mut arguments = Vec::new();
    for _ in 0..shown_of(count) {
        let len = take_number(bytes)?;
        let mut argument = bytes.split_off(..len.min(ARGUMENT_BYTES_MAX))?.to_vec();
        if len > argument.len() {
            argument.extend(format!("... ({} more bytes)", len - argument.len()).bytes());
        }
        arguments.push(argument);
    }
    if count > arguments.len() {
        arguments.push(format!("... ({} more arguments)", count - arguments.len()).into_bytes());
    }
    Some(arguments)
}

/// Both steps at once.
pub(crate) fn of(command: &Command, args: Args<'_>) -> Vec<Vec<u8>> {
    let mut short = Vec::new();
    shorten(command, args, &mut short);
    render(&mut &short[..]).expect("it has just been written")
}

fn shown_of(count: usize) -> usize {
    if count > ARGUMENTS_MAX { ARGUMENTS_MAX - 1 } else { count }
}

fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.split_off(..4)?.first_chunk()?) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_begin_above_the_limits_and_a_cut_form_is_refused() {
        let command = commands::table::lookup(b"sadd").unwrap();
        let last = |argv: &[&[u8]]| of(command, Args::new(argv)).pop().unwrap();
        assert_eq!(last(&[&b"a"[..]; 32]), b"a");
        assert_eq!(last(&[&b"a"[..]; 33]), b"... (2 more arguments)");
        assert_eq!(last(&[&[b'a'; 128]]), [b'a'; 128]);
        assert!(last(&[&[b'a'; 129]]).ends_with(b"a... (1 more bytes)"));
        let mut short = Vec::new();
        shorten(command, Args::new(&[b"sadd", b"key"]), &mut short);
        assert!((0..short.len()).all(|len| render(&mut &short[..len]).is_none()));
    }
}
