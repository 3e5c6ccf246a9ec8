//! The payload of FUNCTION DUMP and FUNCTION RESTORE: libraries one after another, each its code as a string
//! after the byte 245, then version and checksum as for a value.

use super::{PayloadError, Reader, Source, encode_length, finish, open};

/// `RDB_OPCODE_FUNCTION2`.
const LIBRARY: u8 = 245;
/// `RDB_OPCODE_FUNCTION_PRE_GA`, of release candidates of Redis 7.0.
const OLD_LIBRARY: u8 = 246;

/// The payload of libraries, given by their code.
pub fn dump_libraries<'c>(libraries: impl Iterator<Item = &'c [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in libraries {
        out.push(LIBRARY);
        encode_length(code.len(), &mut out);
        out.extend_from_slice(code);
    }
    finish(out)
}

/// The code of the libraries in a payload; the error is the text that follows `ERR `.
pub fn restore_libraries(payload: &[u8]) -> Result<Vec<Vec<u8>>, &'static str> {
    let (body, _) = open(payload).map_err(|error| match error {
        PayloadError::VersionOrChecksum => "DUMP payload version or checksum are wrong",
        PayloadError::Format => "can not read data type",
    })?;
    let mut reader = Reader(body);
    let mut libraries = Vec::new();
    while let Some(code) = reader.byte() {
        match code {
            LIBRARY => libraries.push(reader.string().ok_or("Failed loading library code")?),
            OLD_LIBRARY => return Err("Pre-GA function format not supported"),
            _ => return Err("given type is not a function"),
        }
    }
    Ok(libraries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_come_back_in_their_order() {
        let (small, large) = (b"#!lua name=a\n".to_vec(), vec![b'x'; 20_000]);
        for libraries in [vec![], vec![small.clone()], vec![small, large]] {
            let payload = dump_libraries(libraries.iter().map(Vec::as_slice));
            assert_eq!(restore_libraries(&payload), Ok(libraries));
        }
        assert_eq!(restore_libraries(b"x"), Err("DUMP payload version or checksum are wrong"));
        assert_eq!(restore_libraries(&finish(vec![0, 1, b'v'])), Err("given type is not a function"));
        assert_eq!(restore_libraries(&finish(vec![246])), Err("Pre-GA function format not supported"));
        assert_eq!(restore_libraries(&finish(vec![245, 9, b'x'])), Err("Failed loading library code"));
    }

    #[test]
    fn reads_what_redis_wrote() {
        // Redis 7.0 without libraries: FUNCTION DUMP.
        assert_eq!(restore_libraries(b"\n\x00]\x9b\\@\x0f\x7f\xa2\xda"), Ok(Vec::new()));
    }
}
