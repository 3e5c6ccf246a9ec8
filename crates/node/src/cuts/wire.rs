//! Frames about cuts, from feature level 8. All fields are `u64`.

use crate::wire::frame::{self, Malformed};

pub(crate) const CLOCK: u8 = 40;
pub(crate) const REPORT: u8 = 41;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Message {
    /// The frames behind this one were sent in this cut or later.
    Clock(u64),
    Report(Report),
}

/// How far a node is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Report {
    /// The in-sync replicas of its partitions have all records up to this cut.
    pub(crate) closed: u64,
    /// It wants all nodes to close this cut.
    pub(crate) wanted: u64,
    /// And to sync their logs once they have sealed this one.
    pub(crate) urgent: u64,
    /// Its last seal on disk, if it writes any; 0 on the link if not.
    pub(crate) durable: Option<u64>,
    /// The number of its last save, if it keeps snapshots without a log; 0 on the link if not.
    pub(crate) save: Option<u64>,
    /// The cut in which that save had read all partitions; 0 until then.
    pub(crate) copied: u64,
    pub(crate) is_saving: bool,
    /// From the node that follows a source: the time of the standby's data, in Unix milliseconds.
    pub(crate) followed_up_to: u64,
}

impl Message {
    #[cold]
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let optional = |value: Option<u64>| value.map_or(0, |it| it + 1);
        let (kind, words): (u8, &[u64]) = match self {
            Message::Clock(cut) => (CLOCK, &[cut]),
            Message::Report(Report {
                closed,
                wanted,
                urgent,
                durable,
                save,
                copied,
                followed_up_to,
                is_saving,
            }) => (
                REPORT,
                &[
                    closed,
                    wanted,
                    urgent,
                    optional(durable),
                    optional(save),
                    copied,
                    followed_up_to,
                    is_saving.into(),
                ],
            ),
        };
        let start = frame::begin(out, kind);
        out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
        frame::end(out, start);
    }

    pub(crate) fn decode(kind: u8, body: &[u8]) -> Result<Message, Malformed> {
        if kind == CLOCK {
            return effect::words(body).map(|[cut]| Message::Clock(cut)).ok_or(Malformed);
        }
        let [closed, wanted, urgent, durable, save, copied, followed_up_to, is_saving] =
            effect::words(body).ok_or(Malformed)?;
        let (durable, save) = (durable.checked_sub(1), save.checked_sub(1));
        Ok(Message::Report(Report {
            closed,
            wanted,
            urgent,
            durable,
            save,
            copied,
            followed_up_to,
            is_saving: is_saving > 0,
        }))
    }
}
