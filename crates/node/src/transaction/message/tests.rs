//! Messages are read as they were written.

use super::operation::ACTIONS;
use super::*;
use crate::transaction::locks::Mode;
use protocol::Version;

#[test]
fn every_message_is_read_as_it_was_written() {
    let id = TransactionId { coordinator: u64::MAX - 1, sequence: 7 };
    for (kind, action) in KINDS.into_iter().zip(ACTIONS) {
        let patience = Duration::from_millis(3_750);
        let header = Header { age_us: 9, elapsed: patience * 2, patience, ..Header::of(kind, id) };
        let mode = Mode::Exclusive;
        let version = Version::Resp3;
        let operation = Operation {
            action,
            db: 15,
            mode,
            version,
            touch: false,
            is_uncounted: true,
            is_in_script: true,
            has_no_script: true,
            is_in_burst: true,
            orders_events: true,
            member: 300,
        };
        let mut argv = header.message();
        operation.encode(&[b"GET", b""], &mut argv);
        let mut read = ArgvIter { bytes: &argv.bytes };
        assert_eq!(read.next().and_then(Header::decode), Some(header));
        assert_eq!(Operation::decode(&mut read), Some((operation, [&b"GET"[..], b""][..].into())));
        assert_eq!(Operation::decode(&mut read), None);
    }
}

#[test]
fn only_a_time_that_was_read_lengthens_the_header() {
    let plain = Header::of(Kind::Step(End::Prepare), TransactionId::default());
    let read_time = Some(ReadTime { first_us: 5, last_us: 7 });
    for (header, len) in
        [(plain, 34), (Header { uses_time: true, is_continued: true, read_time, ..plain }, 50)]
    {
        let argv = header.message();
        let bytes = argv.iter().next().expect("it has a header");
        assert_eq!((bytes.len(), Header::decode(bytes)), (len, Some(header)));
        assert_eq!(Header::decode(&bytes[..len - 1]), None);
    }
}

#[test]
fn an_error_of_the_link_is_no_refusal() {
    let lock = Conflict { partition: PartitionId(3), key: 99, db: Some(2) };
    for refused in
        [Refused::Conflict(lock), Refused::BehindBlocked(300, None), Refused::BehindBlocked(1, Some(lock))]
    {
        assert_eq!(Response::decode(&Response::refusal(refused)), Response::Refused(refused));
    }
    assert_eq!(Response::decode(&Response::votes(Votes(5), b"m")), Response::Votes(Votes(5), b"m"));
    for bytes in [&b"-INDOUBT x\r\n"[..], b"", b"D1", b"x1"] {
        assert_eq!(Response::decode(bytes), Response::Unknown);
    }
}
