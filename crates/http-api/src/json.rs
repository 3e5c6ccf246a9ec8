//! Writes JSON as bytes, without building a tree: the hot route's responses are assembled with these.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

const HEX: &[u8; 16] = b"0123456789abcdef";

/// Whether a byte cannot stand for itself in a JSON string (RFC 8259, section 7).
const ESCAPED: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 0x20 {
        table[byte] = true;
        byte += 1;
    }
    table[b'"' as usize] = true;
    table[b'\\' as usize] = true;
    table
};

/// Appends `text` as a JSON string, quotes included.
pub(crate) fn string(out: &mut Vec<u8>, text: &str) {
    out.reserve(text.len() + 2);
    out.push(b'"');
    string_part(out, text);
    out.push(b'"');
}

/// Appends `text` within a JSON string.
#[inline]
pub(crate) fn string_part(out: &mut Vec<u8>, text: &str) {
    let bytes = text.as_bytes();
    let mut written = 0;
    for (at, &byte) in bytes.iter().enumerate() {
        if ESCAPED[usize::from(byte)] {
            out.extend_from_slice(&bytes[written..at]);
            escape(out, byte);
            written = at + 1;
        }
    }
    out.extend_from_slice(&bytes[written..]);
}

#[cold]
fn escape(out: &mut Vec<u8>, byte: u8) {
    let short = match byte {
        b'"' | b'\\' => byte,
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        0x08 => b'b',
        0x0c => b'f',
        _ => {
            let [high, low] = [byte >> 4, byte & 15].map(|digit| HEX[usize::from(digit)]);
            out.extend_from_slice(&[b'\\', b'u', b'0', b'0', high, low]);
            return;
        }
    };
    out.extend_from_slice(&[b'\\', short]);
}

/// Appends `true` or `false`.
pub(crate) fn boolean(out: &mut Vec<u8>, value: bool) {
    out.extend_from_slice(if value { b"true" } else { b"false" });
}

/// Appends a key or tag: a string, or `{"base64": ...}` if it is not text.
pub(crate) fn bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => string(out, text),
        Err(_) => out.extend(Object::new().field("base64", STANDARD.encode(bytes)).finish()),
    }
}

/// An object that is written field by field.
pub(crate) struct Object(Vec<u8>);

impl Object {
    pub(crate) fn new() -> Object {
        Object(vec![b'{'])
    }

    /// Adds a field whose JSON `write` appends.
    pub(crate) fn with(mut self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Object {
        if self.0.last() != Some(&b'{') {
            self.0.push(b',');
        }
        string(&mut self.0, name);
        self.0.push(b':');
        write(&mut self.0);
        self
    }

    pub(crate) fn field(self, name: &str, value: impl Serialize) -> Object {
        self.with(name, |out| serde_json::to_writer(out, &value).expect("plain data is always JSON"))
    }

    /// Adds a field if it has a value.
    pub(crate) fn optional(self, name: &str, value: Option<impl Serialize>) -> Object {
        if value.is_some() { self.field(name, value) } else { self }
    }

    pub(crate) fn bytes(self, name: &str, value: &[u8]) -> Object {
        self.with(name, |out| bytes(out, value))
    }

    pub(crate) fn nested(self, name: &str, fields: impl FnOnce(Object) -> Object) -> Object {
        Object(fields(self.with(name, |out| out.push(b'{'))).finish())
    }

    pub(crate) fn list<T>(
        self,
        name: &str,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Vec<u8>, T),
    ) -> Object {
        self.with(name, |out| {
            out.push(b'[');
            for (at, item) in items.into_iter().enumerate() {
                out.extend((at > 0).then_some(b','));
                write(out, item);
            }
            out.push(b']');
        })
    }

    /// The text in parts: these fields, a list of `items`, and the fields that `rest` adds.
    pub(crate) fn with_lazy_list<I: Iterator<Item = Object>>(
        self,
        name: &str,
        items: I,
        rest: &dyn Fn(Object) -> Object,
    ) -> impl Iterator<Item = Vec<u8>> + use<I> {
        let head = self.with(name, |out| out.push(b'[')).0;
        let items = items.flat_map(|item| [vec![b','], item.finish()]).skip(1);
        [head].into_iter().chain(items).chain([rest(Object(vec![b']'])).finish()])
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.0.push(b'}');
        self.0
    }
}

/// JSON text without the white space between its tokens. `text` must be valid.
pub(crate) fn compact(text: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let (mut quoted, mut escaped) = (false, false);
    for &byte in text.as_bytes() {
        if quoted {
            quoted = escaped || byte != b'"';
            escaped = !escaped && byte == b'\\';
        } else if matches!(byte, b' ' | b'\t' | b'\n' | b'\r') {
            continue;
        } else {
            quoted = byte == b'"';
        }
        out.push(byte);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_read_back_as_they_were() {
        let every: String = (0..0x180).filter_map(char::from_u32).collect();
        for text in ["", "plain", "\"quoted\" \\ \n\r\t\u{8}\u{c}\u{1}\u{7f}", "caf\u{e9} \u{1f600}", &every]
        {
            let mut out = Vec::new();
            string(&mut out, text);
            assert_eq!(serde_json::from_slice::<String>(&out).expect("it is JSON"), text);
        }
    }

    #[test]
    fn compacting_leaves_strings_alone() {
        let text = " { \"a b\" : [ 1 , \"x \\\" y\\\\\" , null ] ,\n\t\"\\\\\" : \" \" } ";
        assert_eq!(compact(text), br#"{"a b":[1,"x \" y\\",null],"\\":" "}"#);
    }
}
