//! Undo records for large collections: the former state of the members, elements or entries that changed.

use super::{Change, Collection, scored};
use crate::SortedSetRef;
use crate::hash::ExpiringHash;
use crate::json::JsonUndo;
use crate::list::ListUndo;
use crate::members::{FormerMember, Members};
use crate::remains::Remains;
use crate::stream::StreamUndo;
use effect::{Elements, ElementsBuilder};
use stdx::Wall;

/// What a large collection had before a change. Members are restored last first, so one may come twice.
#[derive(Debug)]
pub(crate) enum CollectionUndo {
    /// Of a set, or of a hash without TTLs.
    Members(Vec<FormerMember>),
    /// Fields of a hash with TTLs, and whether Redis would have had it packed.
    Fields(Vec<(FormerMember, Option<Wall>)>, bool),
    /// Expiry times of fields, and whether the hash had the form for them.
    Deadlines(ElementsBuilder, Vec<Option<Wall>>, bool),
    /// Scores of members; `None` if it was no member.
    Scores(ElementsBuilder, Vec<Option<f64>>),
    List(Box<ListUndo>),
    Stream(Box<StreamUndo>),
    Json(Box<JsonUndo>),
}

impl Collection {
    /// Makes a change and gives its inverse; `None` if such a change does nothing to this collection.
    pub(crate) fn change_recorded(
        &mut self,
        change: Change<'_>,
        remains: &mut Vec<Remains>,
    ) -> Option<CollectionUndo> {
        if let (Collection::Stream(stream), Change::Stream(change)) = (&mut *self, change) {
            return Some(CollectionUndo::Stream(Box::new(stream.change_recorded(change, remains))));
        }
        let undo = self.before(change);
        self.change(change, remains);
        undo
    }

    /// Restores what was there before the last change that is not rolled back yet.
    pub(crate) fn roll_back(&mut self, undo: CollectionUndo, remains: &mut Vec<Remains>) {
        match (&mut *self, undo) {
            (Collection::Hash(members) | Collection::Set(members), CollectionUndo::Members(former)) => {
                former.into_iter().rev().for_each(|member| members.restore(member, remains));
            }
            (Collection::Expiring(hash), CollectionUndo::Fields(former, is_small)) => {
                hash.restore(former.into_iter().rev(), is_small, remains);
            }
            (Collection::Expiring(hash), CollectionUndo::Deadlines(fields, deadlines, was_expiring)) => {
                fields
                    .elements()
                    .iter()
                    .zip(deadlines)
                    .for_each(|(field, at)| hash.expire(field, at, remains));
                if !was_expiring {
                    let empty = ExpiringHash::new(Members::new(hash.fields().hash_seed()), false);
                    *self = Collection::Hash(std::mem::replace(&mut **hash, empty).into_fields());
                }
            }
            (Collection::SortedSet(set), CollectionUndo::Scores(members, scores)) => {
                for (member, score) in members.elements().iter().zip(scores) {
                    match score {
                        Some(score) => set.put(score, member),
                        None => set.drop(member, remains),
                    }
                }
            }
            (Collection::List(list), CollectionUndo::List(undo)) => list.roll_back(*undo, remains),
            (Collection::Stream(stream), CollectionUndo::Stream(undo)) => stream.roll_back(*undo, remains),
            (Collection::Json(document), CollectionUndo::Json(undo)) => document.roll_back(&undo, remains),
            _ => unreachable!("the key holds what the change left"),
        }
    }

    /// The inverse of a change about to be made. Moves out the long values that it will replace or drop.
    fn before(&mut self, change: Change<'_>) -> Option<CollectionUndo> {
        let is_set = matches!(self, Collection::Set(_));
        Some(match (self, change) {
            (Collection::List(list), Change::Splice(splice)) => {
                CollectionUndo::List(Box::new(list.before(splice)?))
            }
            (Collection::Hash(members) | Collection::Set(members), Change::Put(_) | Change::Drop(_)) => {
                CollectionUndo::Members(names(change, !is_set).map(|name| members.former(name)).collect())
            }
            (Collection::Expiring(hash), Change::Put(_) | Change::Drop(_)) => {
                let former = names(change, true).map(|field| hash.former(field)).collect();
                CollectionUndo::Fields(former, hash.is_small())
            }
            (Collection::Hash(_), Change::Expire(fields, Some(_))) => {
                CollectionUndo::Deadlines(copy_of(fields.iter()), vec![None; fields.len()], false)
            }
            (Collection::Expiring(hash), Change::Expire(fields, _)) => {
                let deadlines = fields.iter().map(|field| hash.deadline(field)).collect();
                CollectionUndo::Deadlines(copy_of(fields.iter()), deadlines, true)
            }
            (Collection::SortedSet(set), Change::Put(elements)) => {
                scores(SortedSetRef::large(set), copy_of(scored(elements).map(|(_, member)| member)))
            }
            (Collection::SortedSet(set), Change::Drop(members)) => {
                scores(SortedSetRef::large(set), copy_of(members.iter()))
            }
            (Collection::Json(document), Change::Json(splice)) => {
                CollectionUndo::Json(Box::new(document.before(splice)?))
            }
            _ => return None,
        })
    }
}

impl CollectionUndo {
    /// Leaves what may take long to free in `remains`.
    pub(crate) fn discard(self, remains: &mut Vec<Remains>) {
        match self {
            CollectionUndo::Members(former) => former.into_iter().for_each(|member| member.discard(remains)),
            CollectionUndo::Fields(former, _) => {
                former.into_iter().for_each(|(field, _)| field.discard(remains));
            }
            CollectionUndo::Stream(undo) => undo.discard(remains),
            CollectionUndo::Deadlines(..)
            | CollectionUndo::Scores(..)
            | CollectionUndo::List(_)
            | CollectionUndo::Json(_) => {}
        }
    }
}

/// The members or fields that are put or dropped; of a hash, those that are put come with values.
fn names(change: Change<'_>, is_hash: bool) -> impl Iterator<Item = &[u8]> {
    let (elements, step) = match change {
        Change::Put(elements) => (elements, 1 + usize::from(is_hash)),
        Change::Drop(elements) => (elements, 1),
        _ => (Elements::words(&[]), 1),
    };
    elements.iter().step_by(step).take(elements.len() / step)
}

fn copy_of<'a>(elements: impl Iterator<Item = &'a [u8]>) -> ElementsBuilder {
    let mut copy = ElementsBuilder::new();
    elements.for_each(|element| copy.push(element));
    copy
}

fn scores(set: SortedSetRef<'_>, members: ElementsBuilder) -> CollectionUndo {
    let scores = members.elements().iter().map(|member| set.score(member)).collect();
    CollectionUndo::Scores(members, scores)
}
