//! The manifest of Redis's append-only files: lines such as `file NAME seq 1 type b`, in any order of pairs.

use anyhow::{Context, Result, bail, ensure};
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Longest manifest.
const MANIFEST_BYTES_MAX: u64 = 1024 * 1024;

/// The files that hold data.
#[derive(Default)]
pub(super) struct Manifest {
    pub(super) base: Option<PathBuf>,
    /// Oldest first.
    pub(super) increments: Vec<PathBuf>,
    last_seq: i64,
}

impl Manifest {
    pub(super) fn read(path: &Path) -> Result<Manifest> {
        let mut text = Vec::new();
        File::open(path)?.take(MANIFEST_BYTES_MAX + 1).read_to_end(&mut text)?;
        ensure!(text.len() as u64 <= MANIFEST_BYTES_MAX, "a manifest has at most {MANIFEST_BYTES_MAX} bytes");
        ensure!(!text.contains(&0), "it has NUL bytes: it is damaged, or was saved as UTF-16");
        let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&text);
        let line_end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
        let mut manifest = Manifest::default();
        for (number, line) in (1..).zip(text.split(|byte| *byte == line_end).map(<[u8]>::trim_ascii)) {
            if !line.is_empty() && !line.starts_with(b"#") {
                manifest.add(path, line).with_context(|| format!("line {number}"))?;
            }
        }
        ensure!(manifest.base.is_some() || !manifest.increments.is_empty(), "it names no file");
        Ok(manifest)
    }

    fn add(&mut self, path: &Path, line: &[u8]) -> Result<()> {
        let words = protocol::split_words(line).ok().context("unbalanced quotes")?;
        let (pairs, []) = words.as_chunks::<2>() else {
            bail!("expected `file NAME seq NUMBER type LETTER`")
        };
        let value = |key: &str| {
            let mut values = pairs.iter().filter(|[name, _]| name.eq_ignore_ascii_case(key.as_bytes()));
            match (values.next(), values.next()) {
                (Some([_, value]), None) => Ok(value.as_slice()),
                _ => bail!("expected one `{key}`"),
            }
        };
        let name = value("file")?;
        let seq = protocol::parse_i64(value("seq")?).context("`seq` is no number")?;
        ensure!(!name.contains(&b'/'), "`file` must be a name, not a path");
        let file = path.with_file_name(OsStr::from_bytes(name));
        match value("type")? {
            b"b" => ensure!(self.base.replace(file).is_none(), "a second base file"),
            b"i" => {
                ensure!(std::mem::replace(&mut self.last_seq, seq) < seq, "`seq` does not increase");
                self.increments.push(file);
            }
            // History: a rewrite has replaced it.
            b"h" => {}
            _ => bail!("`type` is not b, i or h"),
        }
        Ok(())
    }
}
