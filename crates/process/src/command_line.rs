//! The arguments of this process, and what the process list shows of them.
//!
//! `ps` reads the memory in which the kernel passed the arguments. Linux tells its place in `/proc/self/stat`, and
//! lets a process write to it through `/proc/self/mem`, which needs no unsafe code.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

/// `arg_start` in proc_pid_stat(5) is field 48, and field 3 is the first after the program's name.
const ARG_START_AFTER_NAME: usize = 48 - 3;

static ORIGINAL: OnceLock<Vec<OsString>> = OnceLock::new();

/// The arguments with which the process was started. After [`show`], `std::env::args` no longer has them.
pub fn original() -> &'static [OsString] {
    ORIGINAL.get_or_init(|| std::env::args_os().collect())
}

/// Makes the process list show these arguments, cut to the length of the original ones. Only Linux allows that;
/// elsewhere it does nothing.
pub fn show(arguments: &[Vec<u8>]) -> io::Result<()> {
    let length: usize = original().iter().map(|argument| argument.len() + 1).sum();
    if cfg!(not(target_os = "linux")) {
        return Ok(());
    }
    let stat = fs::read("/proc/self/stat")?;
    // Ours are counted from the end: a dynamic loader that is run by hand has its own before them.
    let start = place_in(&stat)
        .and_then(|(start, end)| end.checked_sub(length as u64).filter(|own| *own >= start))
        .ok_or_else(|| io::Error::other("/proc/self/stat does not say where the arguments are"))?;
    let mut bytes = arguments.join(&0);
    // The last byte stays zero, or the kernel would go on to show the environment.
    bytes.resize(length.saturating_sub(1), 0);
    File::options().write(true).open("/proc/self/mem")?.write_all_at(&bytes, start)
}

/// The addresses at which the arguments begin and end.
fn place_in(stat: &[u8]) -> Option<(u64, u64)> {
    // The name may have spaces and parentheses of its own.
    let after_name = std::str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
    let mut fields = after_name.split_whitespace().skip(ARG_START_AFTER_NAME);
    Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}
