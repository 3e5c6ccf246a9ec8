//! Evaluates the segments of a path, depth first.

mod filter;

use super::{Child, Segment, Selector, Work};
use crate::error::{CommandError, Outcome};
use smallvec::SmallVec;
use store::json::{DEPTH_MAX, Entries, Json};

/// Most levels that a path and the paths in its filters descend together. It bounds the stack.
const LEVELS_MAX: usize = 2 * DEPTH_MAX;
/// A filter that takes so many steps for each of its first entries is refused at once, if at that rate half of the
/// others would exceed the budget.
const SAMPLED_ENTRIES: usize = 8;
const SAMPLED_STEPS_MIN: usize = 1_000;

pub(super) type Values<'a> = SmallVec<Json<'a>, 1>;
type Visit<'a, 'v> = dyn FnMut(Json<'a>, Option<&Place<'a, '_>>, &mut Work) -> Outcome<()> + 'v;
/// Takes the position, name and value of an entry.
type Enter<'a, 'e, S> = dyn FnMut(&mut S, usize, (&'a [u8], Json<'a>)) -> Outcome<()> + 'e;

/// Where a value is: a list up to the root, on the stack.
pub(super) struct Place<'a, 's> {
    pub(super) parent: Entries<'a>,
    pub(super) position: usize,
    pub(super) name: &'a [u8],
    pub(super) above: Option<&'s Place<'a, 's>>,
}

/// One evaluation.
pub(super) struct Selection<'a, 'w> {
    pub(super) root: Json<'a>,
    pub(super) work: &'w mut Work,
    levels: usize,
}

impl<'a, 'w> Selection<'a, 'w> {
    pub(super) fn new(root: Json<'a>, work: &'w mut Work) -> Selection<'a, 'w> {
        Selection { root, work, levels: 0 }
    }

    /// The matches below `from`. Each but the first, which needs no memory, costs `steps`.
    pub(super) fn values(
        &mut self,
        segments: &'a [Segment<'_>],
        from: Json<'a>,
        steps: usize,
    ) -> Outcome<Values<'a>> {
        let mut values = Values::new();
        self.walk(segments, from, None, &mut |value, _, work| {
            work.spend(if values.is_empty() { 0 } else { steps }).map(|()| values.push(value))
        })?;
        Ok(values)
    }

    pub(super) fn walk(
        &mut self,
        segments: &'a [Segment<'_>],
        value: Json<'a>,
        above: Option<&Place<'a, '_>>,
        visit: &mut Visit<'a, '_>,
    ) -> Outcome<()> {
        self.work.spend(1)?;
        let Some((segment, rest)) = segments.split_first() else { return visit(value, above, self.work) };
        let Some(parent) = value.entries() else { return Ok(()) };
        if self.levels == LEVELS_MAX {
            let text =
                format!("recursion limit exceeded: a path and its filters descend {LEVELS_MAX} levels");
            return Err(CommandError::Echo(text));
        }
        self.levels += 1;
        for selector in &segment.selectors {
            self.choose(selector, parent, &mut |this, position, (name, child)| {
                this.walk(rest, child, Some(&Place { parent, position, name, above }), visit)
            })?;
        }
        if segment.descends {
            for (position, (name, child)) in parent.iter().enumerate() {
                self.walk(segments, child, Some(&Place { parent, position, name, above }), visit)?;
            }
        }
        self.levels -= 1;
        Ok(())
    }

    /// Enters the entries that one selector chooses.
    fn choose(
        &mut self,
        selector: &'a Selector<'_>,
        parent: Entries<'a>,
        enter: &mut Enter<'a, '_, Self>,
    ) -> Outcome<()> {
        self.work.spend(1)?;
        let (positions, step) = match (selector, parent.value()) {
            (Selector::Child(Child::Name(name)), Json::Object(_)) => {
                let Some((position, value)) = self.work.member(parent, name.as_bytes())? else {
                    return Ok(());
                };
                return enter(self, position, (name.as_bytes(), value));
            }
            (Selector::Child(Child::Index(index)), Json::Array(_)) => {
                let from = if *index < 0 { self.work.count(parent)? as i64 } else { 0 };
                // Unlike RFC 9535, RedisJSON takes an index before the first element for the first.
                let position = usize::try_from(from + index).unwrap_or(0);
                (position..position + 1, 1)
            }
            (Selector::Slice { start, end, step }, Json::Array(_)) => {
                let len = self.work.count(parent)? as i64;
                let bound = |index: i64| (if index < 0 { len + index } else { index }).clamp(0, len) as usize;
                let positions = bound(start.unwrap_or(0))..bound(end.unwrap_or(len));
                self.work.spend(positions.len())?;
                (positions, *step)
            }
            (Selector::All | Selector::Filter(_), _) => (0..usize::MAX, 1),
            _ => return Ok(()),
        };
        self.work.spend(positions.start.min(parent.scanned_bytes()) / 2)?;
        let entries = parent.iter_from(positions.start);
        let mut fewest_steps = usize::MAX;
        for (position, entry) in positions.zip(entries).step_by(step) {
            let is_chosen = match selector {
                Selector::Filter(test) => {
                    let before = self.work.left();
                    let holds = self.holds(test, entry.1)?;
                    fewest_steps = fewest_steps.min(before - self.work.left());
                    if position == SAMPLED_ENTRIES && fewest_steps > SAMPLED_STEPS_MIN {
                        self.work.expect(fewest_steps.saturating_mul(parent.len() - position - 1) / 2)?;
                    }
                    holds
                }
                _ => true,
            };
            if is_chosen {
                enter(self, position, entry)?;
            }
        }
        Ok(())
    }
}
