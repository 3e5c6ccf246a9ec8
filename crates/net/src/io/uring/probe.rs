//! Whether this kernel, as this process may use it, does what the loop needs.
//!
//! Containers forbid io_uring in several ways, and the needed features came in several kernel versions
//! (multishot receive last, in Linux 6.0). Trying every operation once on a socket pair covers all cases.

use super::Outgoing;
use super::sys::{Completion, Ring, SendMode, Token};
use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// How long one operation may take here.
const STEP_MAX: Duration = Duration::from_secs(2);
const TOKEN: Token = Token { index: 1, generation: 1 };

/// Tries every kind of operation; the error says which was refused.
pub fn probe() -> io::Result<()> {
    let refused =
        |what: &'static str| move |error: io::Error| io::Error::new(error.kind(), format!("{what}: {error}"));
    let mut ring = Ring::new(1).map_err(refused("setting up a ring"))?;
    ring.enable().map_err(refused("enabling a ring"))?;
    let (near, far) = UnixStream::pair()?;
    ring.receive(&near, TOKEN)?;
    for send_mode in [SendMode::Patient, SendMode::Prompt] {
        ring.send(&far, TOKEN, Outgoing::new(b"?".to_vec()), send_mode)?;
        let seen = collect(&mut ring, 2).map_err(refused("waiting"))?;
        for completion in seen {
            match completion {
                Completion::Received { result: Ok(Some(filled)), more: true, .. } => {
                    if ring.take(filled, |bytes| bytes != b"?") {
                        return Err(unexpected("receive"));
                    }
                }
                Completion::Received { result: Err(error), .. } => {
                    return Err(refused("multishot receive")(error));
                }
                Completion::Sent { outgoing, error: None, .. } if outgoing.unsent().is_empty() => {}
                Completion::Sent { error: Some(error), .. } => return Err(refused("send")(error)),
                _ => return Err(unexpected("receive and send")),
            }
        }
    }
    ring.cancel_receive(TOKEN)?;
    match collect(&mut ring, 1)?.pop() {
        Some(Completion::Received { result: Err(_), more: false, .. }) if ring.under_way() == 0 => Ok(()),
        _ => Err(unexpected("cancel")),
    }
}

fn unexpected(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("{what}: not as expected"))
}

/// Waits for `count` completions, as long as they come.
fn collect(ring: &mut Ring, count: usize) -> io::Result<Vec<Completion>> {
    let mut happened = Vec::new();
    while happened.len() < count {
        let before = happened.len();
        ring.wait(STEP_MAX, &mut happened)?;
        if happened.len() == before {
            break;
        }
    }
    Ok(happened)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    #[test]
    fn a_ring_refuses_the_buffer_of_another() -> io::Result<()> {
        if let Err(error) = probe() {
            eprintln!("skipped, io_uring is unavailable: {error}");
            return Ok(());
        }
        let mut ring = Ring::new(1)?;
        ring.enable()?;
        let (near, mut far) = UnixStream::pair()?;
        ring.receive(&near, TOKEN)?;
        far.write_all(b"?")?;
        let Some(Completion::Received { result: Ok(Some(filled)), .. }) = collect(&mut ring, 1)?.pop() else {
            return Err(unexpected("receive"));
        };
        let mut other = Ring::new(1)?;
        let mut was_read = false;
        let taken = catch_unwind(AssertUnwindSafe(|| other.take(filled, |_| was_read = true)));
        assert!(taken.is_err() && !was_read);
        Ok(())
    }
}
