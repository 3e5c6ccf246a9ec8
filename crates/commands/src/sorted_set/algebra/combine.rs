//! Computes unions, intersections and differences of sorted sets and sets.
//!
//! A member's scores are added in Redis's order (the smallest input first), since floating-point sums depend
//! on it. NaN (infinity minus infinity, or times zero) counts as zero.

use crate::error::{CommandError, Outcome};
use crate::set::algebra::{is_less_by_theirs, searched_sets};

use stdx::hash::{BytesMap, BytesSet};
use store::{EntryRef, SetRef, SortedSetRef, ValueRef};

/// Score of the members of a set.
const SET_SCORE: f64 = 1.0;

/// The set operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// How the scores of one member are aggregated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the inputs that have the member.
    Count,
}

impl Aggregate {
    pub(super) fn parse(arg: &[u8]) -> Option<Aggregate> {
        let all = [
            ("sum", Aggregate::Sum),
            ("min", Aggregate::Min),
            ("max", Aggregate::Max),
            ("count", Aggregate::Count),
        ];
        all.into_iter().find(|(name, _)| arg.eq_ignore_ascii_case(name.as_bytes())).map(|(_, how)| how)
    }

    fn of(self, score: f64, other: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => number(score + other),
            Aggregate::Min if other < score => other,
            Aggregate::Max if other > score => other,
            Aggregate::Min | Aggregate::Max => score,
        }
    }
}

/// Turns NaN into zero.
fn number(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// One input with its weight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Input<'e> {
    members: Members<'e>,
    weight: f64,
    /// Whether every score counts as 1.
    ignores_scores: bool,
}

#[derive(Clone, Copy, Debug)]
enum Members<'e> {
    None,
    Set(SetRef<'e>),
    Sorted(SortedSetRef<'e>),
}

impl<'e> Input<'e> {
    /// What an entry holds, or WRONGTYPE; nothing for no entry.
    pub(super) fn of(entry: Option<EntryRef<'e>>, weight: f64) -> Outcome<Input<'e>> {
        let members = match entry.map(|entry| entry.value()) {
            None => Members::None,
            Some(ValueRef::Set(set)) => Members::Set(set),
            Some(ValueRef::SortedSet(set)) => Members::Sorted(set),
            Some(_) => return Err(CommandError::WrongType),
        };
        Ok(Input { members, weight, ignores_scores: false })
    }

    fn len(&self) -> usize {
        match self.members {
            Members::None => 0,
            Members::Set(set) => set.len(),
            Members::Sorted(set) => set.len(),
        }
    }

    fn weighted(&self, score: f64) -> f64 {
        if self.ignores_scores { self.weight } else { score * self.weight }
    }

    /// The weighted score of a member; it may be NaN.
    fn score(&self, member: &[u8]) -> Option<f64> {
        let score = match self.members {
            Members::None => None,
            Members::Set(set) => set.contains(member).then_some(SET_SCORE),
            Members::Sorted(set) => set.score(member),
        };
        score.map(|score| self.weighted(score))
    }

    /// Visits members with their weighted scores until `visit` says that it has enough.
    fn visit(&self, visit: &mut dyn FnMut(f64, &[u8]) -> bool) {
        match self.members {
            Members::None => {}
            Members::Set(set) => {
                set.try_for_each(&mut |member| visit(number(SET_SCORE * self.weight), member));
            }
            Members::Sorted(set) => {
                set.iter().all(|(score, member)| visit(number(self.weighted(score)), member));
            }
        }
    }
}

/// Visits the resulting members with their scores, in no particular order.
pub(super) fn combine(
    mut inputs: Vec<Input<'_>>,
    operation: Operation,
    aggregate: Aggregate,
    visit: &mut dyn FnMut(f64, &[u8]),
) {
    inputs.iter_mut().for_each(|input| input.ignores_scores = aggregate == Aggregate::Count);
    if operation != Operation::Difference {
        inputs.sort_by_key(Input::len);
    }

    match operation {
        Operation::Union => unite(&inputs, aggregate, visit),
        Operation::Intersection => intersect(&inputs, aggregate, &mut |score, member| {
            visit(score, member);
            true
        }),
        Operation::Difference => {
            let Some((first, others)) = inputs.split_first() else { return };
            let mut gone: BytesSet<Vec<u8>> = BytesSet::default();
            let by_theirs = is_less_by_theirs(first.len(), others.iter().map(Input::len));
            if by_theirs {
                for other in others {
                    other.visit(&mut |_, member| {
                        if first.score(member).is_some() {
                            gone.insert(member.to_vec());
                        }
                        true
                    });
                }
            }
            first.visit(&mut |score, member| {
                let is_gone = match by_theirs {
                    true => gone.contains(member),
                    false => others.iter().any(|other| other.score(member).is_some()),
                };
                if !is_gone {
                    visit(score, member);
                }
                true
            });
        }
    }
}

/// The inputs are in order of their lengths.
fn unite(inputs: &[Input<'_>], aggregate: Aggregate, visit: &mut dyn FnMut(f64, &[u8])) {
    let (small, large) = inputs.split_at(inputs.len() - searched_sets(inputs.iter().map(Input::len)).len());
    let mut scores: BytesMap<Vec<u8>, f64> = BytesMap::default();
    scores.reserve(small.last().map_or(0, Input::len));
    for input in small {
        input.visit(&mut |score, member| {
            match scores.get_mut(member) {
                Some(sum) => *sum = aggregate.of(*sum, score),
                None => {
                    scores.insert(member.to_vec(), score);
                }
            }
            true
        });
    }
    let mut finish = |sum, member: &[u8], later: &[Input<'_>]| {
        let scores = later.iter().filter_map(|input| input.score(member));
        visit(scores.fold(sum, |sum, score| aggregate.of(sum, number(score))), member);
    };
    for (at, input) in large.iter().enumerate() {
        input.visit(&mut |score, member| {
            if !scores.contains_key(member)
                && large[..at].iter().all(|earlier| earlier.score(member).is_none())
            {
                finish(score, member, &large[at + 1..]);
            }
            true
        });
    }
    let mut sums: Vec<_> = scores.into_iter().collect();
    // Equal commands have equal effects.
    sums.sort_unstable_by(|a, b| a.1.total_cmp(&b.1).then_with(|| a.0.cmp(&b.0)));
    sums.iter().for_each(|(member, sum)| finish(*sum, member, large));
}

/// How many members all inputs have; at most `limit` unless that is 0.
pub(super) fn count_intersection(mut inputs: Vec<Input<'_>>, limit: u64) -> u64 {
    inputs.sort_by_key(Input::len);
    let mut count = 0;
    intersect(&inputs, Aggregate::Sum, &mut |_, _| {
        count += 1;
        count != limit
    });
    count
}

fn intersect(inputs: &[Input<'_>], aggregate: Aggregate, visit: &mut dyn FnMut(f64, &[u8]) -> bool) {
    let Some((least, others)) = inputs.split_first() else { return };
    least.visit(&mut |score, member| {
        let all = others.iter().try_fold(score, |sum, other| Some(aggregate.of(sum, other.score(member)?)));
        all.is_none_or(|score| visit(score, member))
    });
}
