//! JSON documents in payloads and RDB files, as values of RedisJSON's module type `ReJSON-RL`.
//!
//! ```text
//! 7 | length: the type's name and, in ten bits, its version | 5 | string | (more items) | 0
//! ```
//! In versions 2 and 3 the string is JSON text; version 2 has the name of a search index behind it. In
//! version 4 it is CBOR. We write version 3, which every RedisJSON from 2.0 on reads.

use super::extent::{self, MODULE};
use super::{Reader, Source, cbor, encode_length, finish};
use effect::ElementsBuilder;
use store::json::{Json, new_whole, text};

/// `ReJSON-RL`, in six bits per character.
const NAME: usize = 0x45e2_5238_df91_2c00 >> VERSION_BITS;
const VERSION_BITS: u32 = 10;
const VERSION_WRITTEN: usize = 3;
const ITEM_STRING: u8 = 5;
const ITEMS_END: u8 = 0;

/// The payload of a document; `None` if it is larger than a stored one can be.
pub(crate) fn dump(root: Json<'_>) -> Option<Vec<u8>> {
    let mut out = text::compact(root).ok()?;
    let mut head = vec![MODULE];
    encode_length(NAME << VERSION_BITS | VERSION_WRITTEN, &mut head);
    head.push(ITEM_STRING);
    encode_length(out.len(), &mut head);
    out.splice(..0, head);
    out.push(ITEMS_END);
    Some(finish(out))
}

/// Whether this is the id of RedisJSON's type, in any version.
pub(super) fn is_json(id: usize) -> bool {
    id >> VERSION_BITS == NAME
}

/// The document that follows the type byte, or why there is none.
pub(super) fn restore(reader: &mut Reader<'_>) -> Result<ElementsBuilder, String> {
    const DAMAGED: &str = "its encoding is damaged";
    let version = reader.length().filter(|id| is_json(*id)).ok_or(DAMAGED)? % (1 << VERSION_BITS);
    let mut string = || reader.byte().filter(|item| *item == ITEM_STRING).and_then(|_| reader.string());
    let packed = match version {
        2 | 3 => text::parse(&string().ok_or(DAMAGED)?).map_err(|error| error.0)?,
        4 => cbor::parse_cbor(&string().ok_or(DAMAGED)?)?,
        _ => return Err(format!("its encoding has version {version}, and only 2 to 4 are known")),
    };
    extent::pass_module_value(reader).ok_or(DAMAGED)?;
    let mut elements = ElementsBuilder::new();
    new_whole(&packed).iter().for_each(|element| elements.push(element));
    Ok(elements)
}
