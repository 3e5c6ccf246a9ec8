//! What a follower gets after its snapshot (`docs/internals/formats/replication.md`).

use super::batch::{Batch, Change, Phase};
use crate::cuts::clock::CUT_PERIOD;

use crate::worker::env::Env;
use commands::follower::{Capabilities, Translator};

use effect::{Effect, RecordBuilder};
use protocol::{Reply, Version, encode_command};

/// Longest argument of REPLAY, which takes any number of them.
const ARGUMENT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// So much is compressed while it is in the processor's cache. Below 64 KiB, LZ4 needs only half the table.
const BLOCK_BYTES: usize = 60 * 1024;

/// The versions of the libraries, users and stores.
pub(super) fn metadata_versions(env: &Env) -> [u64; 3] {
    [env.shared.libraries.version(), env.shared.users.generation(), env.shared.stores().version()]
}

pub(super) fn write_libraries(env: &Env, out: &mut Vec<u8>) {
    encode_command(out, &["FUNCTION", "FLUSH"]);
    for library in env.shared.libraries.current().iter() {
        encode_command(out, &[&b"FUNCTION"[..], b"LOAD", &library.shared_source()]);
    }
}

/// One transaction, or what the Redis cannot hold.
pub(super) fn write_for_redis(
    batch: &Batch<'_>,
    capabilities: Capabilities,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let mut translator = Translator::new(capabilities, out);
    batch.phases.iter().try_for_each(|phase| {
        let swap = phase.swapped.map(|(db, other)| Effect::Swap { db, other });
        let flushes = phase.flushed.iter().map(|&db| Effect::Flush { db });
        let changes = phase.by_key().flatten().map(Change::effect);
        swap.into_iter().chain(flushes).chain(changes).try_for_each(|effect| translator.add(&effect))
    })
}

/// Empties `out` into `send` whenever that has a block, and leaves the rest in it.
pub(super) fn write_for_standby(
    env: &Env,
    batch: &Batch<'_>,
    cut: u64,
    out: &mut Vec<u8>,
    mut send: impl FnMut(&[u8]),
) {
    batch.phases.iter().for_each(|phase| write_phase(env, phase, out, &mut send));
    let age_ms = env.shared.cuts.present().saturating_sub(cut + 1) * CUT_PERIOD.as_millis() as u64;
    encode_command(
        out,
        &["REPLCONF", "CUT", &cut.to_string(), &env.wall.0.saturating_sub(age_ms).to_string()],
    );
}

fn write_phase(env: &Env, phase: &Phase<'_>, out: &mut Vec<u8>, send: &mut impl FnMut(&[u8])) {
    let stores = env.shared.stores();
    // The standby has been told of a dropped store already.
    let exists = |db: u8| u16::from(db) < env.shared.dialect.databases() || stores.of_db(db).is_some();
    let mut selected = None;
    let mut select = |db: u8, out: &mut Vec<u8>| {
        if selected.replace(db) != Some(db) {
            encode_command(out, &["SELECT", &db.to_string()]);
        }
    };
    if let Some((db, other)) = phase.swapped {
        encode_command(out, &["SWAPDB", &db.to_string(), &other.to_string()]);
    }
    for db in phase.flushed.iter().copied().filter(|db| exists(*db)) {
        select(db, out);
        encode_command(out, &["FLUSHDB"]);
    }
    let mut joined = RecordBuilder::new();
    for of_key in phase.by_key().filter(|it| exists(it[0].db)) {
        let effects = match of_key {
            [Change { encoded: Some(only), .. }] => only,
            _ => {
                joined.clear();
                of_key.iter().for_each(|change| joined.push(&change.effect()));
                joined.bytes()
            }
        };
        select(of_key[0].db, out);
        let (mut command, arguments) = (Reply::new(out, Version::Resp2), effects.chunks(ARGUMENT_BYTES_MAX));
        command.array(3 + arguments.len());
        command.raw(b"$6\r\nREPLAY\r\n");
        command.bulk(of_key[0].key);
        command.raw(b"$7\r\nEFFECTS\r\n");
        arguments.for_each(|it| command.bulk(it));
        if out.len() >= BLOCK_BYTES {
            send(out);
            out.clear();
        }
    }
}
