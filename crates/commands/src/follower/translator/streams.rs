//! Changes of streams as commands.

use super::{Translator, text};
use crate::follower::{Special, shown};
use effect::StreamChange;

/// The effect does not say whether the group is new, and a replica logs every error that it meets.
const PUT_GROUP: &[u8] = b"if redis.pcall('XGROUP','SETID',KEYS[1],unpack(ARGV)).err then \
redis.call('XGROUP','CREATE',KEYS[1],ARGV[1],ARGV[2],'MKSTREAM',ARGV[3],ARGV[4]) end";

impl Translator<'_> {
    pub(super) fn change_stream(
        &mut self,
        db: u8,
        key: &[u8],
        change: StreamChange<'_>,
    ) -> Result<(), String> {
        if matches!(
            change,
            StreamChange::PutReleased { .. } | StreamChange::SetIdempotence(_) | StreamChange::PutIid { .. }
        ) {
            self.capabilities.check(Special::Stream, db, &shown(key))?;
        }
        match change {
            StreamChange::Append { id, fields } => self
                .write(&[&b"XADD"[..], key, &text(id)].into_iter().chain(fields.iter()).collect::<Vec<_>>()),
            StreamChange::Delete { ids } => self.write_all(&[b"XDEL", key], ids.iter().map(text)),
            StreamChange::Trim { through } => match through.next() {
                Some(first) => self.write(&[b"XTRIM", key, b"MINID", &text(first)]),
                None => self.write(&[b"XTRIM", key, b"MAXLEN", b"0"]),
            },
            StreamChange::SetId { last, added, deleted } => self.write(&[
                b"XSETID",
                key,
                &text(last),
                b"ENTRIESADDED",
                &text(added),
                b"MAXDELETEDID",
                &text(deleted),
            ]),
            StreamChange::PutGroup { group, last, read } => {
                let read = text(read.map_or(-1, i128::from));
                self.write(&[b"EVAL", PUT_GROUP, b"1", key, group, &text(last), b"ENTRIESREAD", &read]);
            }
            StreamChange::RemoveGroup { group } => self.write(&[b"XGROUP", b"DESTROY", key, group]),
            StreamChange::PutConsumer { group, consumer, .. } => {
                self.write(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
            }
            StreamChange::RemoveConsumer { group, consumer } => {
                self.write(&[b"XGROUP", b"DELCONSUMER", key, group, consumer]);
            }
            StreamChange::PutPending { group, consumer, deliveries } => {
                for it in deliveries.iter() {
                    let (id, at, count) = (text(it.id), text(it.at.0), text(it.count));
                    let options = [&b"TIME"[..], &at, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"];
                    self.write(&[[b"XCLAIM", key, group, consumer, b"0", &id], options].concat());
                }
            }
            StreamChange::RemovePending { group, ids } => {
                self.write_all(&[b"XACK", key, group], ids.iter().map(text));
            }
            StreamChange::PutReleased { group, releases } => {
                for it in releases.iter() {
                    let options = [&b"IDS"[..], b"1", &text(it.id), b"RETRYCOUNT", &text(it.count), b"FORCE"];
                    self.write(&[&[b"XNACK", key, group, b"FAIL"], &options[..]].concat());
                }
            }
            StreamChange::SetIdempotence(it) => {
                let (seconds, iids) = (text(it.limits.seconds), text(it.limits.iids));
                self.write(&[b"XCFGSET", key, b"IDMP-DURATION", &seconds, b"IDMP-MAXSIZE", &iids]);
            }
            StreamChange::PutIid { producer, iid, id } => {
                self.write(&[b"XIDMPRECORD", key, producer, iid, &text(id)]);
            }
            // A Redis drops these by the same limits.
            StreamChange::RemoveIid { .. } | StreamChange::TrimIids { .. } => {}
        }
        Ok(())
    }
}
