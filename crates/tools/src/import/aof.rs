//! Reads the commands of one of Redis's append-only files.

use anyhow::{Context, Result, ensure};
use std::io::{BufRead, Read};

/// Longest line with a length or an annotation.
const LINE_BYTES_MAX: u64 = 1024;

/// What comes next in the file.
pub(super) enum Next {
    /// One command, or those between MULTI and EXEC; encoded.
    Commands(Vec<Vec<u8>>),
    /// The file ends within a command or a transaction.
    CutShort,
    End,
}

/// Takes memory only for bytes that are there, whatever lengths the file claims.
pub(super) struct AofReader<R> {
    pub(super) input: R,
    /// Bytes of the file before the next command.
    pub(super) offset: u64,
}

impl<R: BufRead> AofReader<R> {
    pub(super) fn read(&mut self) -> Result<Next> {
        if self.input.fill_buf()?.is_empty() {
            return Ok(Next::End);
        }
        let mut commands = Vec::new();
        let mut in_transaction = false;
        loop {
            let mut entry = Vec::new();
            let offset = self.offset;
            if !self.entry(&mut entry).with_context(|| format!("the command at byte {offset} is damaged"))? {
                return Ok(Next::CutShort);
            }
            self.offset += entry.len() as u64;
            if entry.eq_ignore_ascii_case(b"*1\r\n$5\r\nMULTI\r\n") {
                in_transaction = true;
            } else if entry.eq_ignore_ascii_case(b"*1\r\n$4\r\nEXEC\r\n") {
                in_transaction = false;
            } else if !entry.starts_with(b"#") {
                commands.push(entry);
            }
            if !in_transaction {
                return Ok(Next::Commands(commands));
            }
        }
    }

    /// Appends a command or an annotation; false if the file ends first.
    fn entry(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        if self.input.fill_buf()?.starts_with(b"#") {
            return Ok(self.line(b'#', out)?.is_some());
        }
        let Some(count) = self.length(b'*', out)? else { return Ok(false) };
        ensure!(count > 0, "it has no name");
        for _ in 0..count {
            let Some(length) = self.length(b'$', out)? else { return Ok(false) };
            if (self.input.by_ref().take(length + 2).read_to_end(out)? as u64) < length + 2 {
                return Ok(false);
            }
            ensure!(out.ends_with(b"\r\n"), "an argument does not end where its length says");
        }
        Ok(true)
    }

    fn length(&mut self, mark: u8, out: &mut Vec<u8>) -> Result<Option<u64>> {
        let parse = |line: &[u8]| u32::try_from(protocol::parse_i64(line.strip_suffix(b"\r")?)?).ok();
        self.line(mark, out)?
            .map(|line| parse(line).map(u64::from).context("a length is invalid"))
            .transpose()
    }

    /// Appends a line, and returns what is between its `mark` and its line feed, unless the file ends first.
    fn line<'o>(&mut self, mark: u8, out: &'o mut Vec<u8>) -> Result<Option<&'o [u8]>> {
        let start = out.len();
        let length = self.input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', out)?;
        let Some([first, rest @ ..]) = out.get(start..) else { return Ok(None) };
        ensure!(*first == mark, "expected '{}', found '{}'", char::from(mark), first.escape_ascii());
        ensure!((length as u64) < LINE_BYTES_MAX, "a line has no end within {LINE_BYTES_MAX} bytes");
        Ok(rest.strip_suffix(b"\n"))
    }
}
