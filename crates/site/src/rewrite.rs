//! Reduces commands of the replication stream to plainer ones with the same effect.
//!
//! A source only sends writes that happened, so their conditions have held and need no second check.

use commands::stream::idempotence::iid_of;
use std::borrow::Cow;

/// The first major version of Redis, and of its JSON module, whose JSON.DEL deletes a document that it empties.
pub const EMPTY_JSON_IS_DELETED_SINCE: u32 = 8;

/// The words of a command.
pub type Words<'a> = Vec<Cow<'a, [u8]>>;

/// Whether the server with this `INFO` deletes an emptied JSON document. `INFO` writes version 2.8.4 as 20804.
pub fn deletes_empty_json(info: &str) -> bool {
    let rest = info.lines().find_map(|line| line.strip_prefix("module:name=ReJSON,ver="));
    let version = rest.and_then(|rest| rest.split(',').next()?.parse::<u32>().ok());
    version.is_some_and(|it| it / 10_000 >= EMPTY_JSON_IS_DELETED_SINCE)
}

/// Like [`replacements`], for a standby.
pub(crate) fn for_standby<'a>(
    name: &[u8],
    words: &[&'a [u8]],
    deletes_empty_json: bool,
) -> Option<Vec<Words<'a>>> {
    match (name, words) {
        (b"JSON.DEL" | b"JSON.FORGET", &[_, key, _]) if deletes_empty_json => {
            Some(vec![joined(&[words]), joined(&[&[b"REPLAY", key, b"PRUNE"]])])
        }
        _ => replacements(name, words),
    }
}

/// The argument at this index, if it is a count of further arguments.
pub fn count_at(words: &[&[u8]], at: usize) -> Option<usize> {
    usize::try_from(protocol::parse_i64(words.get(at)?)?).ok().filter(|count| *count < words.len())
}

/// The commands to run instead of this one, whose `name` is in upper case; `None` if it runs as it is.
pub fn replacements<'a>(name: &[u8], words: &[&'a [u8]]) -> Option<Vec<Words<'a>>> {
    let command = match name {
        b"SET" => {
            let at = 3 + words
                .iter()
                .skip(3)
                .position(|word| is_any(word, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]))?;
            [words.get(..at)?, words.get(at + 2..)?].concat()
        }
        b"MSETEX" => {
            let (pairs, options) = words.get(2..)?.split_at_checked(2 * count_at(words, 1)?)?;
            let options: Vec<_> =
                options.iter().copied().filter(|word| !is_any(word, &["NX", "XX"])).collect();
            return Some(pairs.chunks(2).map(|pair| joined(&[&[b"SET"], pair, &options])).collect());
        }
        b"XADD" | b"XTRIM" => match without_limit(words) {
            Some(words) => return replacements(name, &words).or_else(|| Some(vec![joined(&[&words])])),
            None => return idempotent_add(words).filter(|_| name == b"XADD"),
        },
        // Every primary of a cluster sends the same libraries.
        b"FUNCTION" => match *words {
            [function, verb, code] if is_any(verb, &["LOAD"]) => vec![function, verb, b"REPLACE", code],
            [function, verb, payload, ..]
                if is_any(verb, &["RESTORE"]) && !is_any(words.last()?, &["FLUSH"]) =>
            {
                vec![function, verb, payload, b"REPLACE"]
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(vec![joined(&[&command])])
}

fn is_any(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

fn joined<'a>(parts: &[&[&'a [u8]]]) -> Words<'a> {
    parts.iter().copied().flatten().copied().map(Cow::Borrowed).collect()
}

/// XADD or XTRIM without its `LIMIT`, if it has one. The source makes the trim exact, and a client may not limit that.
fn without_limit<'a>(words: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    let mut at = 2;
    loop {
        at += match words.get(at)?.to_ascii_uppercase().as_slice() {
            b"LIMIT" => return Some([&words[..at], words.get(at + 2..)?].concat()),
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => 1,
            b"MAXLEN" | b"MINID" if is_any(words.get(at + 1)?, &["=", "~"]) => 3,
            b"MAXLEN" | b"MINID" | b"IDMPAUTO" => 2,
            b"IDMP" => 3,
            _ => return None,
        };
    }
}

/// XADD with a producer. The source names the entry's id, which a client may not do, so the entry is added
/// and then recorded. The trim comes last, since it may remove the entry.
fn idempotent_add<'a>(words: &[&'a [u8]]) -> Option<Vec<Words<'a>>> {
    let key = *words.get(1)?;
    let mut rest = words.get(2..)?;
    let mut message = None;
    let mut trim = Vec::new();
    loop {
        match rest.first()?.to_ascii_uppercase().as_slice() {
            b"IDMPAUTO" => message = Some(rest.split_off(..2)?),
            b"IDMP" => message = Some(rest.split_off(..3)?),
            b"NOMKSTREAM" => rest = &rest[1..],
            b"KEEPREF" | b"DELREF" | b"ACKED" => trim.extend_from_slice(rest.split_off(..1)?),
            b"MAXLEN" | b"MINID" if is_any(rest.get(1)?, &["=", "~"]) => {
                trim.extend_from_slice(rest.split_off(..3)?);
            }
            b"MAXLEN" | b"MINID" => trim.extend_from_slice(rest.split_off(..2)?),
            _ => break,
        }
    }
    let message = message?;
    let (&id, fields) = rest.split_first()?;
    // A duplicate, which has added nothing.
    if id == b"*" {
        return Some(Vec::new());
    }
    let mut record = joined(&[&[b"XIDMPRECORD", key, message[1]]]);
    record
        .extend([message.get(2).map_or_else(|| iid_of(fields).into(), |iid| Cow::Borrowed(*iid)), id.into()]);
    let mut all = vec![joined(&[&[b"XADD", key], rest]), record];
    if trim.iter().any(|word| is_any(word, &["MAXLEN", "MINID"])) {
        all.push(joined(&[&[b"XTRIM", key], &trim]));
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_dropped_and_data_that_looks_like_them_is_not() {
        for (command, expected) in [
            ("SET k v ifne ex PXAT 5", Some("SET k v PXAT 5")),
            ("SET IFEQ IFEQ PXAT 5", None),
            ("MSETEX 2 a NX b 2 NX PXAT 5", Some("SET a NX PXAT 5;SET b 2 PXAT 5")),
            ("MSETEX 2 a 1", None),
            (
                "XADD s ACKED MAXLEN = 5 IDMP p i 1-0 a b",
                Some("XADD s 1-0 a b;XIDMPRECORD s p i 1-0;XTRIM s ACKED MAXLEN = 5"),
            ),
            ("XADD s KEEPREF IDMP p i 1-0 IDMP b", Some("XADD s 1-0 IDMP b;XIDMPRECORD s p i 1-0")),
            ("XADD s IDMPAUTO p MAXLEN 0 * a b", Some("")),
            ("XADD s ACKED MINID 5 6-0 IDMP b", None),
            ("XTRIM s MAXLEN = 5 limit 10 DELREF", Some("XTRIM s MAXLEN = 5 DELREF")),
            ("XADD s MINID = 5 LIMIT 1 6-0 LIMIT b", Some("XADD s MINID = 5 6-0 LIMIT b")),
            (
                "XADD s IDMP p LIMIT MAXLEN = 5 LIMIT 1 1-0 a b",
                Some("XADD s 1-0 a b;XIDMPRECORD s p LIMIT 1-0;XTRIM s MAXLEN = 5"),
            ),
            ("XTRIM LIMIT MAXLEN = 5", None),
            ("XCFGSET s IDMP-DURATION 10", None),
            ("FUNCTION LOAD code", Some("FUNCTION LOAD REPLACE code")),
            ("FUNCTION RESTORE p APPEND", Some("FUNCTION RESTORE p REPLACE")),
            ("FUNCTION RESTORE p FLUSH", None),
        ] {
            let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            let seen = replacements(words[0], &words)
                .map(|all| all.iter().map(|words| words.join(&b' ')).collect::<Vec<_>>().join(&b';'));
            assert_eq!(seen.as_deref(), expected.map(str::as_bytes), "{command}");
        }
    }
}
