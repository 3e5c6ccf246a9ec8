//! The pages of the program's own file.
//!
//! Megabytes of it are read once: relocations, and the code that parses flags and loads data. Unmapped, they are
//! plain page cache, which the kernel reclaims first and does not count as resident.
#![allow(unsafe_code)]

use std::io;
use std::ops::Range;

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
    for range in unchanged_mappings(&smaps, &program.to_string_lossy()) {
        let start = std::ptr::without_provenance_mut(range.start);
        // SAFETY: the mapping lasts as long as the process, is read-only, and has no page that differs from the
        // file. So the next access reads the same bytes again (madvise(2)).
        if unsafe { libc::madvise(start, range.len(), libc::MADV_DONTNEED) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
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
}
