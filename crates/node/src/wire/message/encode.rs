//! Writes a [`Message`] as a request frame: a head, its payload as it is, and its other fields as a tail.

use super::{Correlation, Message, Notice, RenameMark, UNLESS_SET, code, subject_name};
use crate::base::Argv;
use crate::users;
use crate::wire::frame::{self, REQUEST, bits_of};
use crate::wire::{Request, Route, Scope};

/// What a request frame says beside its message.
#[derive(Clone, Copy)]
pub(crate) struct Envelope<'a> {
    /// Chosen by the sender, echoed in the response.
    pub(crate) id: u64,
    /// Refusals that the sender has received on the link, and the tag of the client.
    pub(crate) era: u64,
    pub(crate) request_id: Option<crate::base::RequestId>,
    pub(crate) routes: &'a [Route],
}

impl Message {
    /// Appends its frame.
    pub(crate) fn encode(&self, envelope: &Envelope<'_>, out: &mut Vec<u8>) {
        let mut tail = Argv::default();
        self.encode_around_payload(envelope, out, &mut tail);
        out.extend_from_slice(self.payload_bytes());
        if tail.count > 0 {
            out.extend_from_slice(&tail.bytes);
        }
    }

    /// Appends to `head` what precedes [`Message::payload_bytes`] in its frame, and to `tail` what follows.
    #[inline]
    pub(crate) fn encode_around_payload(&self, envelope: &Envelope<'_>, head: &mut Vec<u8>, tail: &mut Argv) {
        debug_assert_eq!(tail.count, 0, "all of the tail counts as arguments");
        let code = match self {
            Message::Command(Request { scope, caller: None, .. }) => code_of(*scope),
            Message::Transaction(_) => code::TRANSACTION,
            _ => self.encode_fields(tail),
        };
        let count = self.payload().map_or(0, |argv| argv.count) + tail.count;
        let rest_bytes = self.payload_bytes().len() + tail.len_bytes();
        let start = begin(head, envelope, code, self.request(), count);
        frame::end_before(head, start, rest_bytes);
    }

    /// The request whose database and flags the frame shows.
    fn request(&self) -> Option<&Request> {
        match self {
            Message::Command(request) => Some(request),
            Message::Await { request, .. } | Message::Poll { request, .. } => Some(request),
            Message::Cancel { original, .. } => original.request(),
            _ => None,
        }
    }

    /// Appends all but the payload, and returns the code.
    fn encode_fields(&self, tail: &mut Argv) -> u8 {
        match self {
            Message::Command(Request { scope, caller: None, .. }) => code_of(*scope),
            Message::Command(Request { scope, caller: Some(caller), .. }) => {
                debug_assert_eq!(*scope, Scope::Keys, "only a script has a caller");
                users::wire::encode(caller, tail);
                code::KEYS_WITH_CALLER
            }
            Message::Await { blocked_at, .. } => {
                tail.push(&blocked_at.to_le_bytes());
                code::AWAIT
            }
            Message::Poll { blocked_at, .. } => {
                tail.push(&blocked_at.to_le_bytes());
                code::POLL
            }
            Message::Cancel { id, original } => {
                original.encode_fields(tail);
                tail.push(&id.to_le_bytes());
                code::CANCEL
            }
            Message::Follow { subject, version } => {
                tail.push(version.to_string().as_bytes());
                tail.push(subject_name(*subject).as_bytes());
                code::FOLLOW
            }
            Message::Transaction(_) => code::TRANSACTION,
            Message::Backup { order, checkpoint } => {
                tail.push(&[*order as u8]);
                tail.push(&checkpoint.to_bytes());
                code::BACKUP
            }
            Message::Correlation(Correlation { id, command, from }) => {
                [id, command, from].into_iter().for_each(|text| tail.push(text.as_bytes()));
                code::CORRELATION
            }
            Message::Pull(pull) => {
                tail.push(&pull.encode());
                code::PULL
            }
            Message::Query(query) => {
                query.encode(tail);
                code::QUERY
            }
            Message::Notice(notice) => notice.encode_fields(tail),
        }
    }
}

impl Notice {
    fn encode_fields(&self, tail: &mut Argv) -> u8 {
        match self {
            Notice::Published { is_shard: false, .. } => code::PUBLISHED,
            Notice::Published { is_shard: true, .. } => code::SHARD_PUBLISHED,
            Notice::Missed { incarnation, channels } => {
                tail.push(&incarnation.to_le_bytes());
                // The set of all channels has no names.
                channels.iter().flatten().for_each(|channel| tail.push(channel));
                code::MISSED
            }
            Notice::Denial(denial) => {
                tail.push(denial.reason.name().as_bytes());
                tail.push(&denial.object);
                tail.push(&denial.user);
                tail.push(denial.client.as_bytes());
                code::DENIAL
            }
            Notice::EventsWanted { letters, set_at } => {
                tail.push(letters);
                tail.push(set_at.map(u64::to_le_bytes).as_ref().map_or(UNLESS_SET, |time| time));
                code::EVENTS_WANTED
            }
            Notice::Rename { mark, db, key } => {
                let (RenameMark::From(id) | RenameMark::To(id)) = mark;
                tail.push(&[&[u8::from(matches!(mark, RenameMark::To(_)))], &id.to_le_bytes()[..]].concat());
                tail.push(&[*db]);
                tail.push(key);
                code::RENAME
            }
            Notice::Executed { command, nanos, is_whole } => {
                tail.push(command.as_bytes());
                tail.push(&nanos.to_le_bytes());
                tail.push(&[u8::from(*is_whole)]);
                code::EXECUTED
            }
            Notice::AvoidableRounds { rule, rounds } => {
                tail.push(rule.prefix.as_bytes());
                tail.push(&[rule.parts]);
                tail.push(&rounds.to_le_bytes());
                code::AVOIDABLE_ROUNDS
            }
            Notice::Movers { buckets, are_all } => {
                tail.push(&[u8::from(*are_all)]);
                tail.push(&Vec::from_iter(buckets.iter().flat_map(|it| it.to_le_bytes())));
                code::MOVERS
            }
        }
    }
}

fn code_of(scope: Scope) -> u8 {
    match scope {
        Scope::Keys => code::KEYS,
        Scope::Partitions => code::PARTITIONS,
        Scope::FirstPass => code::FIRST_PASS,
        Scope::TagSearch => code::TAG_SEARCH,
        Scope::Node => code::NODE,
        Scope::Multi => code::MULTI,
        Scope::Watch => code::WATCH,
        Scope::Attempt => code::ATTEMPT,
        Scope::Reattempt => code::REATTEMPT,
        Scope::Claim => code::CLAIM,
        Scope::LastAttempt => code::LAST_ATTEMPT,
        Scope::KeyLookup => code::KEY_LOOKUP,
        Scope::Copy => code::COPY,
        Scope::Replica => code::REPLICA,
    }
}

/// Appends a request frame up to its `count` arguments, and returns where it starts.
fn begin(
    out: &mut Vec<u8>,
    envelope: &Envelope<'_>,
    code: u8,
    request: Option<&Request>,
    count: u32,
) -> usize {
    debug_assert!(count > 0, "the receiver refuses a frame without arguments");
    debug_assert!(envelope.routes.is_sorted_by(|a, b| a.partition < b.partition), "routes ascend");
    let start = frame::begin(out, REQUEST);
    out.extend_from_slice(&envelope.id.to_le_bytes());
    out.extend_from_slice(&envelope.era.to_le_bytes());
    let (db, flags) = request.map_or((0, 0), |it| (it.db, bits_of(it.version, it.touch)));
    out.extend_from_slice(&[code, db, flags | envelope.request_id.map_or(0, |_| frame::HAS_REQUEST_ID)]);
    let routes = u32::try_from(envelope.routes.len()).expect("a partition's id has 16 bits");
    out.extend_from_slice(&routes.to_le_bytes());
    for route in envelope.routes {
        out.extend_from_slice(&route.partition.0.to_le_bytes());
        out.extend_from_slice(&route.primary_epoch.0.to_le_bytes());
    }
    out.extend_from_slice(&count.to_le_bytes());
    if let Some(id) = envelope.request_id {
        out.extend_from_slice(&id.to_bytes());
    }
    start
}
