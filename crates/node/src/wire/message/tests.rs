//! The bytes of every message are pinned, because the previous release shares a cluster with this one.

use super::*;
use crate::base::Published;
use crate::base::channels::AtRisk;
use crate::users::script_caller::CallerDescription;
use crate::wire::multi::WireCommand;
use crate::wire::publications::{Progress, Publication, PublicationId, Publications};
use crate::wire::query::{SubscriptionChange, WatchRenewal};
use crate::wire::{Envelope, Frame, Route, Scope, frame};
use commands::Args;
use commands::acl::{LogContext, Reason};
use commands::session::ChannelKind;
use protocol::Version;
use std::sync::Arc;
use stdx::{Epoch, NodeId, PartitionId};

const ROUTES: [Route; 1] = [Route { partition: PartitionId(7), primary_epoch: Epoch(9) }];
const ENVELOPE: Envelope<'_> = Envelope { id: 0, era: 0, request_id: None, routes: &ROUTES };
const FIVE: &[u8] = b"\x05\0\0\0\0\0\0\0";
const SIX: &[u8] = b"\x06\0\0\0\0\0\0\0";

/// A frame in `ENVELOPE` with this code, database and flags, written without the encoder.
fn frame_of(head: [u8; 3], arguments: &[&[u8]]) -> Vec<u8> {
    let with_len = |bytes: &[u8]| [&(bytes.len() as u32).to_le_bytes(), bytes].concat();
    let routes = b"\x01\0\0\0\x07\0\x09\0\0\0\0\0\0\0";
    let mut body = [&[1][..], &[0; 16], &head, routes, &(arguments.len() as u32).to_le_bytes()].concat();
    body.extend(arguments.iter().flat_map(|argument| with_len(argument)));
    with_len(&body)
}

fn encoded(message: &Message, envelope: &Envelope<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode(envelope, &mut bytes);
    bytes
}

/// The message has these bytes and is read back from them.
#[track_caller]
fn check(message: Message, head: [u8; 3], arguments: &[&[u8]]) {
    let direct = frame_of(head, arguments);
    assert_eq!(encoded(&message, &ENVELOPE), direct);
    match (received(&direct), message) {
        (Received::Command(read), message) => assert_eq!(Message::from(read.to_request(&ROUTES)), message),
        (Received::Transaction(read), Message::Transaction(argv)) => assert_eq!(*read, *argv.bytes),
        (Received::Other(read), message) => assert_eq!(*read, message),
        other => panic!("{other:?}"),
    }
}

fn received(bytes: &[u8]) -> Received<'_> {
    let Ok(Some((Frame::Request { message, .. }, _))) = frame::decode(bytes) else {
        panic!("{bytes:?} is not read")
    };
    message
}

fn request(scope: Scope, arguments: &[&[u8]]) -> Request {
    let partitions = if scope.is_share() { vec![PartitionId(7)] } else { Vec::new() };
    let argv = Argv::copy_of(arguments);
    Request { db: 4, version: Version::Resp3, touch: true, partitions, ..Request::internal(scope, argv) }
}

fn caller() -> Option<Arc<CallerDescription>> {
    Some(Arc::new(CallerDescription {
        user: b"u".to_vec(),
        permissions: b"+get".to_vec(),
        client: "id=1".into(),
    }))
}

#[test]
fn commands_keep_their_bytes() {
    for (scope, code) in [
        (Scope::Keys, 0),
        (Scope::Partitions, 1),
        (Scope::Node, 2),
        (Scope::Multi, 3),
        (Scope::Watch, 4),
        (Scope::Attempt, 5),
        (Scope::KeyLookup, 12),
        (Scope::Copy, 19),
        (Scope::Reattempt, 24),
        (Scope::Claim, 37),
        (Scope::LastAttempt, 26),
        (Scope::FirstPass, 33),
        (Scope::TagSearch, 38),
        (Scope::Replica, 42),
    ] {
        check(request(scope, &[b"GET", b""]).into(), [code, 4, 3], &[b"GET", b""]);
    }
    let script = Request { caller: caller(), ..request(Scope::Keys, &[b"EVAL", b"", b"0"]) };
    check(script.into(), [14, 4, 3], &[b"EVAL", b"", b"0", b"u", b"+get", b"id=1"]);
}

#[test]
fn a_script_in_a_multi_keeps_its_bytes() {
    let own: &[&[u8]] = &[b"EVAL", b"", b"0"];
    let all = [&[&b"\x04\x01\x06\0\0\0\0\0\0\0"[..]], own, &[b"u", b"+get", b"id=1"]].concat();
    let mut argv = Argv::default();
    WireCommand::encode(4, Args::new(own), caller().as_deref(), &mut argv);
    assert_eq!(argv, Argv::copy_of(&all));
    let read = WireCommand::decode(&mut &all[..]).expect("it is whole");
    assert_eq!((read.db, read.argv, read.caller), (4, own, caller()));
    assert!(WireCommand::decode(&mut &all[..6]).is_none());
}

#[test]
fn messages_that_are_no_commands_keep_their_bytes() {
    let polls =
        Message::Poll { request: Box::new(request(Scope::Keys, &[b"BLPOP", b"k", b"0"])), blocked_at: 5 };
    check(polls, [36, 4, 3], &[b"BLPOP", b"k", b"0", FIVE]);
    let waits =
        Message::Await { request: Box::new(request(Scope::Keys, &[b"BLPOP", b"k", b"0"])), blocked_at: 5 };
    check(waits.clone(), [6, 4, 3], &[b"BLPOP", b"k", b"0", FIVE]);
    check(
        Message::Cancel { id: 6, original: Box::new(waits) },
        [7, 4, 3],
        &[b"BLPOP", b"k", b"0", FIVE, SIX],
    );
    let original = Box::new(request(Scope::Keys, &[b"DEL", b"k", FIVE]).into());
    check(Message::Cancel { id: 6, original }, [7, 4, 3], &[b"DEL", b"k", FIVE, SIX]);
    for (subject, name) in
        [(Subject::Users, "users"), (Subject::Libraries, "libraries"), (Subject::Stores, "stores")]
    {
        check(Message::Follow { subject, version: 12 }, [13, 0, 0], &[b"12", name.as_bytes()]);
    }
    check(Message::Transaction(Argv::copy_of(&[b"header", b""])), [25, 0, 0], &[b"header", b""]);
    for (order, code) in [(Order::Read, 0), (Order::Keep, 1), (Order::Abandon, 2)] {
        let checkpoint = TransactionId::from_bytes(*b"0123456789abcdef");
        check(Message::Backup { order, checkpoint }, [30, 0, 0], &[&[code], b"0123456789abcdef"]);
    }
    let correlation = Correlation { id: "c1".into(), command: "get".into(), from: "a".into() };
    check(Message::Correlation(correlation), [31, 0, 0], &[b"c1", b"get", b"a"]);
}

#[test]
fn notices_keep_their_bytes() {
    let check = |notice, code, arguments: &[&[u8]]| check(Message::Notice(notice), [code, 0, 0], arguments);
    for (is_shard, code) in [(false, 10), (true, 15)] {
        check(Notice::Published { is_shard, messages: Argv::copy_of(&[b"c", b"m"]) }, code, &[b"c", b"m"]);
    }
    check(Notice::EventsWanted { letters: b"KA".to_vec(), set_at: Some(5) }, 11, &[b"KA", FIVE]);
    check(Notice::EventsWanted { letters: b"KA".to_vec(), set_at: None }, 11, &[b"KA", b"unless-set"]);
    let denial = Refused {
        reason: Reason::Key,
        object: b"k".to_vec(),
        user: b"u".to_vec(),
        context: LogContext::Lua,
        client: "id=1".into(),
    };
    check(Notice::Denial(denial), 16, &[b"key", b"k", b"u", b"id=1"]);
    let rule = stdx::prefix_rules::PrefixRule { prefix: "q:".to_owned(), parts: 1 };
    check(Notice::AvoidableRounds { rule, rounds: 5 }, 41, &[b"q:", &[1], FIVE]);
    check(Notice::Movers { buckets: vec![5, 4_096], are_all: true }, 40, &[&[1], &[5, 0, 0, 16]]);
    let mut channels = Channels::default();
    channels.add(Some(b"c"));
    check(Notice::Missed { incarnation: 5, channels: channels.clone() }, 27, &[FIVE, b"c"]);
    channels.add(None);
    check(Notice::Missed { incarnation: 5, channels }, 27, &[FIVE]);
    for (mark, is_to) in [(RenameMark::From(5), 0), (RenameMark::To(5), 1)] {
        check(
            Notice::Rename { mark, db: 4, key: b"k".to_vec() },
            34,
            &[&[&[is_to], FIVE].concat(), &[4], b"k"],
        );
    }
}

#[test]
fn queries_keep_their_bytes() {
    let check = |query, arguments: &[&[u8]]| check(Message::Query(query), [32, 0, 0], arguments);
    let change = |kind, has_begun| SubscriptionChange { kind, has_begun, name: b"n".to_vec() };
    check(Query::Client { arguments: Argv::copy_of(&[b"list"]) }, &[&[0], b"list"]);
    check(Query::KeyCounts, &[&[1]]);
    check(Query::Scripts { digests: Argv::copy_of(&[b"a", b"b"]) }, &[&[2], b"a", b"b"]);
    check(Query::LinkScripts { is_whole: true, texts: Argv::copy_of(&[b"a"]) }, &[&[18], &[1], b"a"]);
    check(Query::Subscriber { worker: 258 }, &[&[3], &[2, 1]]);
    check(Query::Subscriptions(Vec::new()), &[&[4]]);
    let changes = vec![change(ChannelKind::Channel, true), change(ChannelKind::Pattern, false)];
    check(Query::Subscriptions(changes), &[&[4], b"c\x01", b"n", b"p\0", b"n"]);
    check(Query::Invalidate { client: 5, keys: None }, &[&[5], FIVE]);
    check(Query::Invalidate { client: 5, keys: Some([b"k".to_vec()].into()) }, &[&[5], FIVE, b"k"]);
    check(Query::Monitored(true), &[&[6], &[1]]);
    check(Query::Replicated, &[&[7]]);
    check(Query::Durable, &[&[8]]);
    check(Query::StoreUsage { report: b"r".to_vec() }, &[&[9], b"r"]);
    check(Query::StoreFigures { db: 4 }, &[&[10], &[4]]);
    check(Query::Confirmed, &[&[11]]);
    check(Query::Pause, &[&[12]]);
    check(Query::Indexed, &[&[19]]);
    let request =
        Box::new(Request { db: 3, ..Request::internal(Scope::Keys, Argv::copy_of(&[b"FT.CURSOR"])) });
    check(Query::Cursor { read: 7, request }, &[&[20], &[7, 0, 0, 0, 0, 0, 0, 0], &[3, 2, 0], b"FT.CURSOR"]);
    let mut channels = AtRisk::default();
    channels.add(None, Some(b""));
    channels.add(None, Some(b"news"));
    channels.add(Some(NodeId(5)), None);
    let query = Query::AtRisk { worker: 2, is_whole: true, channels };
    check(query, &[&[13], &[2, 0], &[1], b"", b":", b"", b":news", FIVE, b""]);
    let mut published = Published::default();
    published.add(ChannelKind::Shard, b"n", b"m");
    let encoded = Publication::encode(PublicationId { publisher: 5, number: 5 }, &[5], published.as_bytes());
    let bytes = [FIVE, FIVE, &[1, 0, 0, 0], FIVE, b"\x01\0\0\0s\x01\0\0\0n\x01\0\0\0m"].concat();
    for (progress, first) in
        [(None, Vec::new()), (Some(Progress { publisher: 5, next: 5, open: vec![5] }), FIVE.repeat(3))]
    {
        let publications = Publications { progress, encoded: Argv::copy_of(&[&encoded]) };
        assert!(publications.iter().flat_map(Publication::messages).eq(published.iter()));
        check(Query::Publish(publications.into()), &[&[17], &first, &bytes]);
    }
    let renewal = WatchRenewal { partition: PartitionId(7), db: 4, key_hash: 5 };
    check(Query::Watches(vec![renewal]), &[&[14], &[&[7, 0, 4], FIVE].concat()]);
}

#[test]
fn the_relays_of_the_previous_release_close_no_link() {
    let get = frame_of([0, 0, 0], &[b"GET", b"k"]);
    for frame in [
        frame_of([21, 0, 0], &[FIVE, &get]),
        frame_of([32, 0, 0], &[&[15], FIVE, &[2, 0], &[0], b"s\x01", b"n"]),
    ] {
        assert!(matches!(received(&frame), Received::Relay));
    }
}

#[test]
fn a_malformed_message_is_refused_at_decoding() {
    let cases: &[(u8, &[&[u8]])] = &[
        (0, &[]),
        (6, &[FIVE]),
        (6, &[b"BLPOP", b"k", b"0", b"short"]),
        (6, &[b"GET", b"k", FIVE]),
        (7, &[SIX]),
        (7, &[b"GET", b"k"]),
        (8, &[b"GET", b"k"]),
        (10, &[b"channel"]),
        (11, &[b"KA", b"never"]),
        (13, &[b"-1", b"users"]),
        (13, &[b"1", b"groups"]),
        (14, &[b"u", b"+get", b"id=1"]),
        (16, &[b"no reason", b"k", b"u", b""]),
        (21, &[FIVE]),
        (27, &[b"short"]),
        (30, &[&[3], &[0; 16]]),
        (31, &[b"\xff", b"get", b"a"]),
        (32, &[&[255]]),
        (32, &[&[1], b"left over"]),
        (32, &[&[4], b"c\x01"]),
        (32, &[&[4], b"x\x01", b"n"]),
        (32, &[&[6], &[2]]),
        (40, &[&[1], &[0, 32]]),
        (32, &[&[13], &[2, 0], &[1], b"", b"no colon"]),
        (32, &[&[14], &[0; 12]]),
        (34, &[&[2; 9], &[4], b"k"]),
    ];
    for (code, arguments) in cases {
        assert!(frame::decode(&frame_of([*code, 0, 0], arguments)).is_err(), "{code} {arguments:?}");
    }
}
