//! Finds where RESP2 frames end, without decoding them. The loops are plain, so that they are cheap beside
//! a system call even without optimisation.

/// Where the frame that begins at `at` ends; `None` until all of it is there.
pub fn frame_end(bytes: &[u8], mut at: usize) -> Option<usize> {
    let mut owed = 1;
    while owed > 0 && at < bytes.len() {
        let (start, mut number) = (at, 0);
        while at < bytes.len() && bytes[at] != b'\n' {
            if let digit @ b'0'..=b'9' = bytes[at]
                && number < bytes.len()
            {
                number = number * 10 + usize::from(digit - b'0');
            }
            at += 1;
        }
        at += 1;
        owed -= 1;
        match bytes[start] {
            _ if at > bytes.len() => return None,
            b'$' if bytes[start + 1] != b'-' => at += number + 2,
            b'*' if bytes[start + 1] != b'-' => owed += number,
            _ => {}
        }
    }
    if owed == 0 && at <= bytes.len() { Some(at) } else { None }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_frame_ends_only_when_it_is_whole() {
        for frame in
            ["+OK\r\n", "PING\r\n", "$-1\r\n", ":99\r\n", "*2\r\n$1\r\n*\r\n$12\r\ntwo\r\nlines\r\n\r\n"]
        {
            let bytes = frame.repeat(2).into_bytes();
            assert!((0..frame.len()).all(|cut| super::frame_end(&bytes[..cut], 0).is_none()), "{frame}");
            assert_eq!(super::frame_end(&bytes, 0), Some(frame.len()), "{frame}");
            assert_eq!(super::frame_end(&bytes, frame.len()), Some(bytes.len()), "{frame}");
        }
    }
}
