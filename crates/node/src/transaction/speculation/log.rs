//! The entries of an attempt's log of operations.

use super::Need;
use super::predictor::{Names, Prediction};
use crate::base::ArgvIter;
use crate::transaction::Operation;
use crate::transaction::round::Slot;
use crate::transaction::timers::{Spent, Timer};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;

pub(super) struct Logged {
    pub(super) encoded: Box<[u8]>,
    pub(super) participant: usize,
    pub(super) member: u16,
    pub(super) names: Names,
    /// Where its result goes, unless the run has assumed that.
    pub(super) slot: Option<Slot>,
    pub(super) timer: Timer,
    pub(super) spent: Spent,
    pub(super) assumed: Option<Need>,
    /// Its result was not as assumed.
    pub(super) is_wrong: bool,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    /// It has not run since the last undo.
    Pending(Option<Prediction>),
    Known(Arc<[u8]>),
}

impl Logged {
    pub(super) fn decode(&self) -> (Operation, SmallVec<&[u8], 8>) {
        Operation::decode(&mut ArgvIter { bytes: &self.encoded }).expect("this node has encoded it")
    }

    pub(super) fn is_pending(&self) -> bool {
        matches!(self.outcome, Outcome::Pending(_))
    }

    /// Its true or predicted result.
    pub(super) fn result(&self) -> Option<&Arc<[u8]>> {
        match &self.outcome {
            Outcome::Pending(prediction) => prediction.as_ref().map(|it| &it.result),
            Outcome::Known(result) => Some(result),
        }
    }

    pub(super) fn log_bytes(&self) -> usize {
        size_of::<Logged>() + self.encoded.len()
    }

    pub(super) fn round_bytes(&self) -> usize {
        self.encoded.len() + self.result().map_or(0, |result| result.len())
    }

    /// Its result, if that was seen before an undo.
    pub(super) fn exact_prediction(&self) -> Option<&Arc<[u8]>> {
        match &self.outcome {
            Outcome::Pending(Some(Prediction { result, is_exact: true })) => Some(result),
            _ => None,
        }
    }
}

/// What is known of one participant.
#[derive(Default)]
pub(super) struct Share {
    pub(super) is_here: bool,
    /// What it has run for the former run, and the present one has yet to make.
    pub(super) ahead: VecDeque<Logged>,
    /// What it will undo of those, for requests that the run [may keep](super::runs).
    pub(super) undone: VecDeque<Logged>,
    /// It has run operations that are no longer in the log.
    pub(super) needs_undo: bool,
    /// It has run one before blocked clients that had to be served first.
    pub(super) has_overtaken: bool,
}
