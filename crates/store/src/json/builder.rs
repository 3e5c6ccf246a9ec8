//! Packs a JSON value while a parser reads it, without a tree in between.

use super::packed::{self, ARRAY, Entry, OBJECT, Run};
use super::{DEPTH_MAX, DOCUMENT_BYTES_MAX, Json};
use std::fmt;

/// Up to this many members, repeated names are looked for without sorting.
const MEMBERS_FEW: usize = 16;

/// A limit that a document would exceed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// [`DEPTH_MAX`].
    Depth,
    /// [`DOCUMENT_BYTES_MAX`].
    Size,
}

impl From<Limit> for String {
    fn from(limit: Limit) -> String {
        limit.to_string()
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Limit::Depth => {
                write!(f, "recursion limit exceeded: a JSON document has at most {DEPTH_MAX} levels")
            }
            Limit::Size => {
                write!(
                    f,
                    "size limit exceeded: a JSON document takes at most {} MiB",
                    DOCUMENT_BYTES_MAX >> 20
                )
            }
        }
    }
}

impl std::error::Error for Limit {}

/// A packed value in the making. In an object, push each name as a string before its value.
#[derive(Default, Debug)]
pub struct Builder {
    bytes: Vec<u8>,
    /// Type and start of each array or object that has not ended.
    open: Vec<(u8, usize)>,
}

impl Builder {
    /// Appends a value. The caller answers for the depth of an array or object.
    pub fn push(&mut self, value: Json<'_>) -> Result<(), Limit> {
        if matches!(value, Json::String(bytes) if bytes.len() > DOCUMENT_BYTES_MAX) {
            return Err(Limit::Size);
        }
        value.pack(&mut self.bytes);
        self.check_size()
    }

    /// Begins an array.
    pub fn begin_array(&mut self) -> Result<(), Limit> {
        self.begin(ARRAY)
    }

    /// Begins an object. A name that comes twice keeps its first position and its last value.
    pub fn begin_object(&mut self) -> Result<(), Limit> {
        self.begin(OBJECT)
    }

    fn begin(&mut self, code: u8) -> Result<(), Limit> {
        self.open.push((code, self.bytes.len()));
        if self.open.len() > DEPTH_MAX { Err(Limit::Depth) } else { Ok(()) }
    }

    /// Ends the innermost array or object.
    ///
    /// # Panics
    /// If none has begun.
    pub fn end(&mut self) -> Result<(), Limit> {
        let (code, start) = self.open.pop().expect("an array or object has begun");
        if code == OBJECT
            && let Some(distinct) = without_repeats(Run { code, bytes: &self.bytes[start..] })
        {
            self.bytes.splice(start.., distinct);
        }
        let len = self.bytes.len() - start;
        packed::push_head(&mut self.bytes, code, len);
        self.bytes[start..].rotate_left(len);
        self.check_size()
    }

    fn check_size(&self) -> Result<(), Limit> {
        if self.bytes.len() > DOCUMENT_BYTES_MAX { Err(Limit::Size) } else { Ok(()) }
    }

    /// The packed value, for [`Json::of`] or an effect.
    pub fn finish(self) -> Vec<u8> {
        debug_assert!(self.open.is_empty());
        self.bytes
    }
}

/// The members with each name once; `None` if no name is repeated.
fn without_repeats(members: Run<'_>) -> Option<Vec<u8>> {
    let mut few: [&[u8]; MEMBERS_FEW] = [&[]; MEMBERS_FEW];
    let mut is_new_among_few = |(seen, member)| {
        let Entry { name, .. } = member;
        seen < MEMBERS_FEW && {
            few[seen] = name;
            !few[..seen].contains(&name)
        }
    };
    if members.enumerate().all(&mut is_new_among_few) {
        return None;
    }
    let mut offsets = Vec::new();
    let mut offset = 0;
    for member in members {
        offsets.push(offset as u32);
        offset += member.bytes.len();
    }
    let from = |offset: u32| &members.bytes[offset as usize..];
    let name = |offset: &u32| packed::split(from(*offset)).unwrap_or_default().0.body;
    offsets.sort_by_key(name);
    let same_names = offsets.chunk_by(|a, b| name(a) == name(b));
    let mut kept: Vec<(u32, u32)> = same_names.map(|same| (same[0], same[same.len() - 1])).collect();
    if kept.len() == offsets.len() {
        return None;
    }
    kept.sort_unstable();
    let kept = kept.iter().filter_map(|(_, last)| Run { bytes: from(*last), ..members }.next());
    Some(kept.flat_map(|member| member.bytes).copied().collect())
}
