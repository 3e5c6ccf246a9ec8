//! The real values in `../shared/values`.

use crate::Result;
use std::path::Path;

/// Why what needs them is left out.
pub const MISSING: &str = "there are no corpora in ../shared/values";
/// The names of the corpora.
pub const NAMES: [&str; 5] = ["api-objects", "advisories", "html-fragments", "table-rows", "web-log"];

/// The values of one corpus.
pub type Values = Vec<Vec<u8>>;

/// Each of [`NAMES`], if they are beside the checkout at `root`.
pub fn all(root: &Path) -> Result<Option<Vec<Values>>> {
    let dir = root.join("../shared/values");
    let read = |name| -> Result<Values> {
        let file = std::fs::File::open(dir.join(format!("{name}.jsonl.zst")))?;
        let text = String::from_utf8(zstd::decode_all(file)?)?;
        text.lines().map(|line| Ok(serde_json::from_str::<String>(line)?.into_bytes())).collect()
    };
    dir.is_dir().then(|| NAMES.into_iter().map(read).collect()).transpose()
}

/// One value of each corpus in turn, until the longest ends.
pub fn mixed<'a>(all: impl Iterator<Item = &'a Values> + Clone) -> Values {
    let longest = all.clone().map(Vec::len).max().unwrap_or(0);
    (0..longest).flat_map(|number| all.clone().map(move |it| it[number % it.len()].clone())).collect()
}
