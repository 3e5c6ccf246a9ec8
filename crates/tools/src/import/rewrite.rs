//! Reduces commands of the replication stream to plainer ones with the same effect.
//!
//! A source only sends writes that happened, so their conditions have held and need no second check. The
//! producer state of streams is dropped, as it is from snapshots.

use super::ttls::count_at;

/// The commands to run instead of this one, whose `name` is in upper case; `None` if it runs as it is.
pub(super) fn replacements<'a>(name: &[u8], words: &[&'a [u8]]) -> Option<Vec<Vec<&'a [u8]>>> {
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
            return Some(pairs.chunks(2).map(|pair| [&[&b"SET"[..]], pair, &options].concat()).collect());
        }
        b"XADD" | b"XTRIM" => plain_stream_command(words)?,
        b"XCFGSET" | b"XIDMPRECORD" => return Some(Vec::new()),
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
    Some(vec![command])
}

fn is_any(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

/// XADD or XTRIM without a producer, and without KEEPREF, which is the default.
fn plain_stream_command<'a>(words: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    let (mut kept, mut rest) = (words.get(..2)?.to_vec(), words.get(2..)?);
    while let Some(option) = rest.first() {
        let (length, is_kept) = match option.to_ascii_uppercase().as_slice() {
            b"KEEPREF" => (1, false),
            b"IDMPAUTO" => (2, false),
            b"IDMP" => (3, false),
            b"NOMKSTREAM" | b"DELREF" | b"ACKED" => (1, true),
            b"MAXLEN" | b"MINID" if is_any(rest.get(1)?, &["=", "~"]) => (3, true),
            b"MAXLEN" | b"MINID" | b"LIMIT" => (2, true),
            // The id and the fields.
            _ => (rest.len(), true),
        };
        let option = rest.split_off(..length)?;
        if is_kept {
            kept.extend(option);
        }
    }
    (kept.len() < words.len()).then_some(kept)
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
            ("XADD s KEEPREF MAXLEN = 5 IDMP p i 1-0 a b", Some("XADD s MAXLEN = 5 1-0 a b")),
            ("XADD s IDMPAUTO p 1-0 IDMP b", Some("XADD s 1-0 IDMP b")),
            ("XADD s ACKED MINID 5 6-0 KEEPREF b", None),
            ("XTRIM s MAXLEN 5 KEEPREF", Some("XTRIM s MAXLEN 5")),
            ("XCFGSET s IDMP-DURATION 10", Some("")),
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
