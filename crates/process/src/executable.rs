//! The pages of the program's own file.
//!
//! Megabytes of it are read once: relocations, and the code that parses flags and loads data. Unmapped, they are
//! plain page cache, which the kernel reclaims first and does not count as resident. A small node that is well above
//! its limit does that again (`memory_thread`).
//!
//! Recent kernels cache a file in blocks of up to 2 MB (large folios), and map a whole block for one access. The little
//! code that an idle node runs would then bring nearly all of the program back. They do that only for a block that lies
//! within one mapping, so the mappings are cut into pieces.
#![allow(unsafe_code)]

use std::io;
use std::ops::Range;

/// The most that one access maps again. Without large folios it is 64 KB.
const PIECE_BYTES: usize = 128 * 1024;
/// `MADV_DONTDUMP` of Linux (madvise(2)).
const MADV_DONTDUMP: i32 = 16;

/// Unmaps the program's unchanged pages. Those still in use come back from the page cache. Does nothing outside Linux.
pub fn release_pages() {
    if cfg!(target_os = "linux")
        && let Err(error) = try_release_pages()
    {
        tracing::debug!(%error, "the pages used by start-up stay resident");
    }
}

fn try_release_pages() -> io::Result<()> {
    let (smaps, program) = (std::fs::read_to_string("/proc/self/smaps")?, std::env::current_exe()?);
    unchanged_mappings(&smaps, &program.to_string_lossy()).into_iter().try_for_each(release)
}

/// Cuts a read-only mapping that equals its file into pieces, and unmaps its pages.
fn release(range: Range<usize>) -> io::Result<()> {
    let advise = |start: usize, len: usize, advice| {
        // SAFETY: the mapping is read-only, and has no page that differs from the file. So after either advice the
        // next access reads the same bytes again (madvise(2)).
        let result = unsafe { libc::madvise(std::ptr::without_provenance_mut(start), len, advice) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // Neighbours with different flags are separate mappings. By default a core dump leaves out such pages anyway, but
    // for the file's header in the first piece.
    for start in range.clone().step_by(PIECE_BYTES).skip(1).step_by(2) {
        advise(start, PIECE_BYTES.min(range.end - start), MADV_DONTDUMP)?;
    }
    advise(range.start, range.len(), libc::MADV_DONTNEED)
}

/// The read-only mappings of `path` without private copies of pages, which relocation and breakpoints leave.
fn unchanged_mappings(smaps: &str, path: &str) -> Vec<Range<usize>> {
    let address = |text| usize::from_str_radix(text, 16).ok();
    let (mut unchanged, mut current) = (Vec::new(), None);
    for line in smaps.lines() {
        let mut words = line.split_whitespace();
        match (words.next().unwrap_or_default(), words.next().unwrap_or_default()) {
            ("Anonymous:" | "Swap:", size) if size != "0" => current = None,
            // The last field of a mapping.
            ("VmFlags:", _) => unchanged.extend(current.take()),
            (range, "r--p" | "r-xp") if line.find('/').is_some_and(|at| &line[at..] == path) => {
                current = range.split_once('-').and_then(|(start, end)| Some(address(start)?..address(end)?));
            }
            _ => {}
        }
    }
    unchanged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mappings_that_equal_the_file_are_released() {
        let smaps = [
            ("1000-2000 r--p", "/bin/a b", 0, 0),
            ("2000-a000 r-xp", "/bin/a b", 0, 0),
            ("a000-b000 r--p", "/bin/a b", 4, 0),
            ("b000-c000 r--p", "/bin/a b", 0, 4),
            ("c000-d000 rw-p", "/bin/a b", 0, 0),
            ("d000-e000 r-xp", "/usr/bin/a b", 0, 0),
            ("e000-f000 r-xp", "", 0, 0),
        ]
        .map(|(head, path, copied, swapped)| {
            format!("{head} 0 fe:00 7   {path}\nAnonymous:  {copied} kB\nSwap:  {swapped} kB\nVmFlags: rd\n")
        });
        assert_eq!(unchanged_mappings(&smaps.concat(), "/bin/a b"), [0x1000..0x2000, 0x2000..0xa000]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn one_access_maps_little_of_a_released_file() {
        use std::io::Write;
        use std::os::fd::AsRawFd;
        const LEN: usize = 8 << 20;
        let mut file = tempfile::tempfile().unwrap();
        // One large write gets large folios, where the kernel and the file system have them.
        file.write_all(&vec![7; LEN]).unwrap();
        let (access, kind) = (libc::PROT_READ, libc::MAP_PRIVATE);
        // SAFETY: a new mapping at an address of the kernel's choice touches no other (mmap(2)).
        let start = unsafe { libc::mmap(std::ptr::null_mut(), LEN, access, kind, file.as_raw_fd(), 0) };
        assert_ne!(start, libc::MAP_FAILED);
        let range = start.addr()..start.addr() + LEN;
        release(range.clone()).unwrap();
        // SAFETY: the byte is within the mapping, which is never removed.
        assert_eq!(unsafe { start.cast::<u8>().add(LEN / 2).read_volatile() }, 7);

        let (mut pieces, mut resident, mut is_ours) = (0, 0, false);
        for line in std::fs::read_to_string("/proc/self/smaps").unwrap().lines() {
            if let Some(Ok(address)) = line.split_once('-').map(|(text, _)| usize::from_str_radix(text, 16)) {
                is_ours = range.contains(&address);
                pieces += usize::from(is_ours);
            } else if let Some(size) = line.strip_prefix("Rss:").filter(|_| is_ours) {
                resident += size.trim_end_matches("kB").trim().parse::<usize>().unwrap() * 1024;
            }
        }
        assert!((1..=PIECE_BYTES).contains(&resident), "{resident} bytes");
        assert_eq!(pieces, LEN / PIECE_BYTES);
    }
}
