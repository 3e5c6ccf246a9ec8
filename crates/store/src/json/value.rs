//! Reading a JSON value, whether it is packed or a node.

use super::DEPTH_MAX;
use super::container::{Chunk, Container};
use super::packed::{self, ARRAY, CONSTANT, DECIMAL, DOUBLE, Item, NEGATIVE, OBJECT, POSITIVE, Run, STRING};
use std::ops::Range;

/// A borrowed JSON value.
#[derive(Clone, Copy, Debug)]
pub enum Json<'a> {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number without a fraction or an exponent.
    Integer(i64),
    /// Such a number above [`i64::MAX`].
    Unsigned(u64),
    /// Any other number; always finite.
    Float(f64),
    /// A string, as UTF-8 without escapes.
    String(&'a [u8]),
    /// An array.
    Array(Entries<'a>),
    /// An object, in the order in which its members were added.
    Object(Entries<'a>),
}

impl<'a> Json<'a> {
    /// The value in bytes from a [`super::Builder`] or from [`Json::to_packed`].
    #[inline]
    pub fn of(packed: &'a [u8]) -> Json<'a> {
        let (Item { code, number, body }, _) = packed::split(packed).unwrap_or_default();
        match code {
            CONSTANT if number == 0 => Json::Null,
            CONSTANT => Json::Bool(number == 2),
            POSITIVE => i64::try_from(number).map_or(Json::Unsigned(number as u64), Json::Integer),
            NEGATIVE => Json::Integer(!(number as i64)),
            DECIMAL => Json::Float(packed::from_decimal(number)),
            DOUBLE => Json::Float(f64::from_le_bytes(body.try_into().unwrap_or_default())),
            STRING => Json::String(body),
            _ => Entries(Form::Packed(Run { code, bytes: body })).value(),
        }
    }

    /// The value in bytes from elsewhere, if they are one.
    pub fn checked(packed: &'a [u8]) -> Option<Json<'a>> {
        packed::is_valid(packed, DEPTH_MAX).then(|| Json::of(packed))
    }

    /// The content of an array or object.
    pub fn entries(self) -> Option<Entries<'a>> {
        if let Json::Array(entries) | Json::Object(entries) = self { Some(entries) } else { None }
    }

    /// The value that these positions lead to.
    pub fn at(self, path: impl IntoIterator<Item = u32>) -> Option<Json<'a>> {
        path.into_iter()
            .try_fold(self, |value, step| Some(value.entries()?.iter_from(step as usize).next()?.1))
    }

    /// Its levels of arrays and objects. Reads all of it.
    pub fn depth(self) -> usize {
        self.entries().map_or(0, |entries| 1 + entries.iter().map(|(_, it)| it.depth()).max().unwrap_or(0))
    }

    /// The length of [`Json::to_packed`], in constant time.
    pub fn packed_len(self) -> usize {
        let (code, number) = self.head();
        packed::head_len(number) + if code >= DOUBLE { number } else { 0 }
    }

    /// The memory that it takes within its document.
    pub fn memory_bytes(self) -> usize {
        match self.entries() {
            Some(Entries(Form::Chunked(container))) => container.memory_bytes(),
            _ => self.packed_len(),
        }
    }

    /// A packed copy.
    pub fn to_packed(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.packed_len());
        self.pack(&mut out);
        out
    }

    pub(super) fn pack(self, out: &mut Vec<u8>) {
        let (code, number) = self.head();
        packed::push_head(out, code, number);
        match self {
            Json::Float(float) if code == DOUBLE => out.extend_from_slice(&float.to_le_bytes()),
            Json::String(bytes) => out.extend_from_slice(bytes),
            Json::Array(entries) | Json::Object(entries) => match entries.0 {
                Form::Packed(run) => out.extend_from_slice(run.bytes),
                Form::Chunked(container) => container.chunks.iter().for_each(|chunk| chunk.pack(out)),
            },
            _ => {}
        }
    }

    fn head(self) -> (u8, usize) {
        match self {
            Json::Null => (CONSTANT, 0),
            Json::Bool(value) => (CONSTANT, 1 + usize::from(value)),
            Json::Integer(integer @ ..0) => (NEGATIVE, !integer as usize),
            Json::Integer(integer) => (POSITIVE, integer as usize),
            Json::Unsigned(integer) => (POSITIVE, integer as usize),
            Json::Float(float) => packed::to_decimal(float).map_or((DOUBLE, 8), |number| (DECIMAL, number)),
            Json::String(bytes) => (STRING, bytes.len()),
            Json::Array(entries) | Json::Object(entries) => entries.head(),
        }
    }
}

/// The elements of an array or the members of an object.
#[derive(Clone, Copy, Debug)]
pub struct Entries<'a>(Form<'a>);

#[derive(Clone, Copy, Debug)]
enum Form<'a> {
    Packed(Run<'a>),
    Chunked(&'a Container),
}

impl<'a> Entries<'a> {
    pub(super) fn chunked(container: &'a Container) -> Entries<'a> {
        Entries(Form::Chunked(container))
    }

    /// The array or object.
    pub fn value(self) -> Json<'a> {
        if self.head().0 == ARRAY { Json::Array(self) } else { Json::Object(self) }
    }

    fn head(self) -> (u8, usize) {
        match self.0 {
            Form::Packed(run) => (run.code, run.bytes.len()),
            Form::Chunked(container) => (container.code, container.body_len),
        }
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        match self.0 {
            Form::Packed(run) => run.count(),
            Form::Chunked(container) => container.len(),
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.head().1 == 0
    }

    /// About how many bytes it passes over to find an entry or to count them all.
    pub fn scanned_bytes(self) -> usize {
        match self.0 {
            Form::Packed(run) => run.bytes.len(),
            Form::Chunked(_) => super::CHUNK_BYTES,
        }
    }

    /// Names and values in order. The names in an array are empty.
    pub fn iter(self) -> EntryIter<'a> {
        self.iter_from(0)
    }

    /// As [`Entries::iter`], from this position on.
    pub fn iter_from(self, position: usize) -> EntryIter<'a> {
        let (mut iter, skipped) = match self.0 {
            Form::Packed(run) => (EntryIter { run, chunks: &[] }, position),
            Form::Chunked(container) => {
                let (chunk, within) = container.locate(position);
                (EntryIter { run: container.run(&[]), chunks: &container.chunks[chunk..] }, within)
            }
        };
        if skipped > 0 {
            iter.next();
            iter.run.by_ref().take(skipped - 1).for_each(drop);
        }
        iter
    }

    /// Position and value of the member with this name; `None` in an array.
    pub fn member(self, name: &[u8]) -> Option<(usize, Json<'a>)> {
        match self.0 {
            Form::Packed(Run { code: ARRAY, .. }) => None,
            Form::Packed(run) => run.member(name),
            Form::Chunked(container) => container.member(name),
        }
    }

    /// A packed value of the same type with these entries, for a splice. An array ignores the names.
    pub fn part<'b>(self, entries: impl IntoIterator<Item = (&'b [u8], Json<'b>)>) -> Vec<u8> {
        let code = self.head().0;
        let mut body = Vec::new();
        for (name, value) in entries {
            if code == OBJECT {
                Json::String(name).pack(&mut body);
            }
            value.pack(&mut body);
        }
        packed::joined(code, &[&body])
    }

    pub(super) fn packed_range(self, range: Range<usize>) -> Option<Vec<u8>> {
        (range.end <= self.len()).then(|| self.part(self.iter_from(range.start).take(range.len())))
    }
}

/// See [`Entries::iter`].
#[derive(Clone, Debug)]
pub struct EntryIter<'a> {
    run: Run<'a>,
    chunks: &'a [Chunk],
}

impl<'a> Iterator for EntryIter<'a> {
    type Item = (&'a [u8], Json<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.run.bytes.is_empty() {
            let chunk = self.chunks.split_off_first()?;
            if let Some(entry) = chunk.large_entry() {
                return Some(entry);
            }
            self.run.bytes = &chunk.bytes;
        }
        Some(self.run.next()?.read())
    }
}
