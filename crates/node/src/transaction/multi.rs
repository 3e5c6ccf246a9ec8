//! How a transaction and the tokens of WATCH travel between nodes.

use crate::partition::WatchToken;
use crate::transaction::locks::Mode;
use crate::wire::frame::Argv;
use crate::wire::multi::WireCommand;
use commands::server::standby::announces_deletions;
use commands::{Args, Command, Flags, Run};
use stdx::{Epoch, Seq};

/// A watched key.
#[derive(Debug)]
pub(crate) struct Watched {
    pub(crate) db: u8,
    pub(crate) key: Vec<u8>,
    pub(crate) token: WatchToken,
}

/// A token on the wire: epoch and counter of its version, then whether a digest of the key follows, and that.
/// The digest 0 means that the key is missing. Only release 0.1.0 sends others.
const TOKEN_BYTES: usize = 25;

/// A MULTI on the wire, as arguments: the number of watches; each watch's token and key; then each
/// [`WireCommand`].
pub(crate) struct WirePlan<'a> {
    pub(crate) watches: Vec<(u8, &'a [u8], WatchToken)>,
    pub(crate) commands: Vec<WireCommand<'a>>,
}

pub(crate) fn encode_watches(watches: &[Watched]) -> Argv {
    let mut argv = Argv::copy_of(&[&(watches.len() as u64).to_le_bytes()]);
    for watched in watches {
        let mut token = vec![watched.db];
        token.extend_from_slice(&encode_token(&watched.token));
        argv.push(&token);
        argv.push(&watched.key);
    }
    argv
}

impl WirePlan<'_> {
    /// Whether one of its commands is refused while memory is full.
    pub(crate) fn needs_room(&self) -> bool {
        self.commands
            .iter()
            .any(|queued| queued.command.as_ref().is_ok_and(|it| it.flags.has(Flags::DENYOOM)))
            && !self.commands.first().is_some_and(|first| {
                let announces = |it: &&Command| announces_deletions(it, first.argv.iter().copied());
                first.command.as_ref().is_ok_and(|it| it.flags.has(Flags::ADMIN) && announces(it))
            })
    }

    pub(crate) fn writes(&self) -> bool {
        self.commands.iter().any(|queued| queued.command.as_ref().is_ok_and(|it| Mode::of(it).writes()))
    }

    pub(crate) fn has_messages(&self) -> bool {
        self.commands.iter().any(|queued| queued.command.as_ref().is_ok_and(|it| is_publish(it)))
    }

    pub(crate) fn reads_clock(&self) -> bool {
        self.commands
            .iter()
            .any(|queued| queued.command.as_ref().is_ok_and(|it| it.has(commands::Properties::READS_CLOCK)))
    }

    pub(crate) fn has_scripts(&self) -> bool {
        let mut found = self.commands.iter().filter_map(|queued| queued.command.as_ref().ok());
        found.any(|command| matches!(command.run, Run::Script(_)))
    }
}

/// Whether it is PUBLISH or SPUBLISH: the only commands without keys that run among the keyed ones. They are
/// sent to other nodes that way only from feature level 8.
#[inline]
pub(crate) fn is_publish(command: &Command) -> bool {
    command.flags.has(Flags::PUBSUB.with(Flags::MAY_REPLICATE))
}

pub(crate) fn decode_transaction(args: Args<'_>) -> Option<WirePlan<'_>> {
    let mut rest = args.as_slice();
    let (head, tail) = rest.split_first()?;
    let count = u64::from_le_bytes((*head).try_into().ok()?);
    rest = tail;
    let mut watches = Vec::new();
    for _ in 0..count {
        let ([token, key], tail) = rest.split_first_chunk::<2>()?;
        let (db, token) = token.split_first()?;
        watches.push((*db, *key, token_from(token)?));
        rest = tail;
    }
    let mut commands = Vec::new();
    while !rest.is_empty() {
        commands.push(WireCommand::decode(&mut rest)?);
    }
    Some(WirePlan { watches, commands })
}

pub(crate) fn encode_token(token: &WatchToken) -> [u8; TOKEN_BYTES] {
    let mut bytes = [0; TOKEN_BYTES];
    bytes[..8].copy_from_slice(&token.version.epoch.0.to_le_bytes());
    bytes[8..16].copy_from_slice(&token.version.counter.to_le_bytes());
    bytes[16] = u8::from(!token.exists);
    bytes
}

pub(crate) fn token_from(bytes: &[u8]) -> Option<WatchToken> {
    let (epoch, rest) = bytes.split_first_chunk::<8>()?;
    let (counter, rest) = rest.split_first_chunk::<8>()?;
    let (&has_digest, digest) = rest.split_first()?;
    let digest = u64::from_le_bytes(digest.try_into().ok()?);
    Some(WatchToken {
        version: Seq { epoch: Epoch(u64::from_le_bytes(*epoch)), counter: u64::from_le_bytes(*counter) },
        exists: has_digest == 0 || digest != 0,
    })
}

/// The token in a reply of a primary.
pub(crate) fn decode_token(reply: &[u8]) -> Option<WatchToken> {
    let (value, _) = protocol::decode(reply).ok().flatten()?;
    token_from(value.as_bytes()?)
}

/// The encoded elements of an encoded array; `None` for anything else, a null array included.
pub(crate) fn split_array(reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    let end = reply.iter().position(|&b| b == b'\n')? + 1;
    let (b'*', count) = (*reply.first()?, reply.get(1..end.checked_sub(2)?)?) else { return None };
    let count = usize::try_from(protocol::parse_i64(count)?).ok()?;
    let mut at = end;
    let mut parts = Vec::new();
    for _ in 0..count {
        let rest = reply.get(at..)?;
        let len = protocol::frame_len(rest).ok().flatten()?;
        parts.push(rest.get(..len)?.to_vec());
        at += len;
    }
    Some(parts)
}
