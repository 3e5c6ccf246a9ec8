//! Reads a JSON document from CBOR (RFC 8949), with the little-endian typed arrays of RFC 8746.

use super::Reader;
use ciborium_ll::{Decoder, Header, simple};
use half::{bf16, f16};
use store::json::{Builder, Json};

const INVALID: &str = "its CBOR is not a JSON value";
/// Ends an array or map that has no length.
const BREAK: u8 = 0xff;
/// RedisJSON's own tag for an array of bfloat16.
const TAG_BF16: u64 = 0x1_0000;

/// The packed value of a CBOR item.
pub fn parse_cbor(bytes: &[u8]) -> Result<Vec<u8>, String> {
    let mut reader = Reader(bytes);
    let mut builder = Builder::default();
    item(header(&mut reader)?, &mut reader, &mut builder)?;
    if reader.0.is_empty() { Ok(builder.finish()) } else { Err(INVALID.into()) }
}

fn header(reader: &mut Reader<'_>) -> Result<Header, String> {
    Decoder::from(&mut reader.0).pull().map_err(|_| INVALID.into())
}

fn item(first: Header, reader: &mut Reader<'_>, builder: &mut Builder) -> Result<(), String> {
    let value = match first {
        Header::Simple(simple::NULL) => Json::Null,
        Header::Simple(value @ (simple::FALSE | simple::TRUE)) => Json::Bool(value == simple::TRUE),
        Header::Positive(number) => Json::Unsigned(number),
        Header::Negative(number) => Json::Integer(!i64::try_from(number).map_err(|_| INVALID)?),
        Header::Float(number) => float(number),
        Header::Text(Some(len)) => {
            Json::String(reader.take(len).filter(|text| str::from_utf8(text).is_ok()).ok_or(INVALID)?)
        }
        Header::Array(len) => return entries(false, len, reader, builder),
        Header::Map(len) => return entries(true, len, reader, builder),
        Header::Tag(tag) => return typed_array(tag, reader, builder),
        _ => return Err(INVALID.into()),
    };
    Ok(builder.push(value)?)
}

fn entries(
    is_map: bool,
    len: Option<usize>,
    reader: &mut Reader<'_>,
    builder: &mut Builder,
) -> Result<(), String> {
    if is_map { builder.begin_object() } else { builder.begin_array() }?;
    for _ in 0..len.unwrap_or(usize::MAX) {
        if let (None, [BREAK, rest @ ..]) = (len, reader.0) {
            reader.0 = rest;
            break;
        }
        if is_map {
            let name @ Header::Text(_) = header(reader)? else { return Err(INVALID.into()) };
            item(name, reader, builder)?;
        }
        item(header(reader)?, reader, builder)?;
    }
    Ok(builder.end()?)
}

fn typed_array(tag: u64, reader: &mut Reader<'_>, builder: &mut Builder) -> Result<(), String> {
    let (width, read): (usize, fn(u64) -> Json<'static>) = match tag {
        64 | 69..=71 => (1 << (tag % 4), Json::Unsigned),
        72 => (1, |bits| Json::Integer((bits as i8).into())),
        77 => (2, |bits| Json::Integer((bits as i16).into())),
        78 => (4, |bits| Json::Integer((bits as i32).into())),
        79 => (8, |bits| Json::Integer(bits as i64)),
        84 => (2, |bits| float(f16::from_bits(bits as u16).into())),
        85 => (4, |bits| float(f32::from_bits(bits as u32).into())),
        86 => (8, |bits| float(f64::from_bits(bits))),
        TAG_BF16 => (2, |bits| float(bf16::from_bits(bits as u16).into())),
        _ => return Err(INVALID.into()),
    };
    let Header::Bytes(Some(len)) = header(reader)? else { return Err(INVALID.into()) };
    builder.begin_array()?;
    for element in reader.take(len).filter(|_| len.is_multiple_of(width)).ok_or(INVALID)?.chunks(width) {
        builder.push(read(element.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte))))?;
    }
    Ok(builder.end()?)
}

/// JSON has no infinities; RedisJSON reads them as null too.
fn float(number: f64) -> Json<'static> {
    if number.is_finite() { Json::Float(number) } else { Json::Null }
}
