//! JSON text: parsed straight into the packed form, and written from a value in any form.

use super::{Builder, Json};
use serde::Serialize;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use std::fmt;
use stdx::limits::BULK_BYTES_MAX;

/// Most bytes of one command's reply. Paths that match a value many times, and indentation, can ask for more.
const OUTPUT_BYTES_MAX: usize = BULK_BYTES_MAX;

/// The bytes that the reply to any read may have.
const OUTPUT_BYTES_MIN: usize = 32 << 20;
/// The further bytes that a reply may have for each byte of the documents read.
const OUTPUT_PER_BYTE: usize = 16;

/// Why a text cannot be parsed or written, as a message for the user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TextError(pub String);

/// Most bytes of a reply.
#[derive(Clone, Copy)]
pub struct OutputLimit(usize);

impl Default for OutputLimit {
    fn default() -> OutputLimit {
        OutputLimit(OUTPUT_BYTES_MAX)
    }
}

impl OutputLimit {
    /// For a read of documents of this packed size.
    pub fn of_read(bytes: usize) -> OutputLimit {
        OutputLimit(OUTPUT_BYTES_MAX.min(OUTPUT_BYTES_MIN + OUTPUT_PER_BYTE * bytes))
    }

    /// Fails if so many bytes are above the limit.
    pub fn check(self, bytes: usize) -> Result<(), TextError> {
        if bytes <= self.0 {
            return Ok(());
        }
        Err(TextError(format!(
            "output limit exceeded: this JSON reply may take at most {} MiB",
            self.0 >> 20
        )))
    }
}

/// The packed value of a text, for [`Json::of`].
pub fn parse(text: &[u8]) -> Result<Vec<u8>, TextError> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    let mut builder = Builder::default();
    // The builder has the limit, which is one level above the parser's own.
    parser.disable_recursion_limit();
    let parsed = Packer(&mut builder).deserialize(&mut parser).and_then(|()| parser.end());
    parsed.map(|()| builder.finish()).map_err(|error| TextError(error.to_string()))
}

struct Packer<'a>(&'a mut Builder);

impl<'de> DeserializeSeed<'de> for Packer<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Packer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.0.push(Json::Null).map_err(E::custom)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.0.push(Json::Bool(value)).map_err(E::custom)
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.0.push(Json::Integer(value)).map_err(E::custom)
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.0.push(Json::Unsigned(value)).map_err(E::custom)
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        self.0.push(Json::Float(value)).map_err(E::custom)
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<(), E> {
        self.0.push(Json::String(value.as_bytes())).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        self.0.begin_array().map_err(de::Error::custom)?;
        while elements.next_element_seed(Packer(self.0))?.is_some() {}
        self.0.end().map_err(de::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        self.0.begin_object().map_err(de::Error::custom)?;
        while members.next_key_seed(Packer(self.0))?.is_some() {
            members.next_value_seed(Packer(self.0))?;
        }
        self.0.end().map_err(de::Error::custom)
    }
}

/// The text of a value, without white space. That of a stored document is always within the limit.
pub fn compact(value: Json<'_>) -> Result<Vec<u8>, TextError> {
    let mut writer = Writer::default();
    writer.value(value).map(|()| writer.out)
}

/// Writes text with the white space of JSON.GET's options.
#[derive(Default)]
pub struct Writer<'a> {
    /// Begins a line, once for each level of nesting.
    pub indent: &'a [u8],
    /// Ends a line.
    pub newline: &'a [u8],
    /// Follows the colon behind a member's name.
    pub space: &'a [u8],
    /// The text so far.
    pub out: Vec<u8>,
    /// Bounds the length of the text.
    pub limit: OutputLimit,
    level: usize,
}

impl Writer<'_> {
    /// Appends a value.
    pub fn value(&mut self, value: Json<'_>) -> Result<(), TextError> {
        match value {
            Json::Null => self.put(b"null"),
            Json::Bool(value) => self.scalar(&value),
            Json::Integer(number) => self.scalar(&number),
            Json::Unsigned(number) => self.scalar(&number),
            Json::Float(number) => self.scalar(&number),
            Json::String(bytes) => self.scalar(&String::from_utf8_lossy(bytes)),
            Json::Array(elements) => self.array(elements.iter().map(|(_, element)| element)),
            Json::Object(members) => self.object(members.iter(), Self::value),
        }
    }

    /// Appends an array of these elements.
    pub fn array<'v>(&mut self, elements: impl IntoIterator<Item = Json<'v>>) -> Result<(), TextError> {
        self.list(*b"[]", elements, Self::value)
    }

    /// Appends an object, whose values `write` appends.
    pub fn object<'v, T, E: From<TextError>>(
        &mut self,
        members: impl Iterator<Item = (&'v [u8], T)>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), E>,
    ) -> Result<(), E> {
        self.list(*b"{}", members, |writer, (name, value)| {
            writer.value(Json::String(name))?;
            writer.put(b":")?;
            writer.put(writer.space)?;
            write(writer, value)
        })
    }

    fn list<T, E: From<TextError>>(
        &mut self,
        [open, close]: [u8; 2],
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut before = open;
        self.level += 1;
        for item in items {
            self.out.push(std::mem::replace(&mut before, b','));
            self.break_line()?;
            write(self, item)?;
        }
        self.level -= 1;
        if before == open { self.put(&[open]) } else { self.break_line() }?;
        Ok(self.put(&[close])?)
    }

    fn break_line(&mut self) -> Result<(), TextError> {
        if self.newline.is_empty() && self.indent.is_empty() {
            return Ok(());
        }
        self.put(self.newline)?;
        self.limit.check(self.out.len() + self.level * self.indent.len())?;
        (0..self.level).for_each(|_| self.out.extend_from_slice(self.indent));
        Ok(())
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), TextError> {
        self.limit.check(self.out.len() + bytes.len()).map(|()| self.out.extend_from_slice(bytes))
    }

    fn scalar(&mut self, value: &impl Serialize) -> Result<(), TextError> {
        serde_json::to_writer(&mut self.out, value).expect("a vector takes any scalar");
        self.limit.check(self.out.len())
    }
}
