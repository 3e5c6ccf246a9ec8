//! The rows of one primary, as they pass the early steps.

use super::groups::{GroupFields, Groups};
use super::pipeline::{Step, sort};
use crate::Result;
use crate::cell::{Cell, Row, check_size, memory_bytes};
use crate::column::{DISTANCE, KEY};
use crate::context::Context;
use crate::pace::Pace;
use crate::partial::too_large;
use crate::request::{Output, Request, Selection, Wanted};
use crate::schema::SORTED_BYTES_MAX;
use crate::segment::{Numbers, Segment, Texts};
use crate::share::Share;

/// Rows beyond a limit are dropped in batches of at least so many, unless they take too much memory.
const DROPPED_MIN: usize = 256;

pub(crate) struct Collector<'a> {
    steps: &'a [Step],
    /// It has either.
    groups: Option<Groups<'a>>,
    rows: Vec<Row>,
    /// If the groups can be read from columns.
    fields: Option<GroupFields>,
    /// Only so many rows are needed, the first in this order.
    kept: usize,
    order: &'a [(usize, bool)],
    bytes: usize,
    bytes_max: usize,
    /// See [`Share::room_bytes`].
    room_bytes: usize,
    /// How many have passed the filters.
    pub(crate) passed: usize,
}

/// The groups of the texts of one segment, as far as a row has shown them.
pub(crate) struct KnownGroups<'a> {
    keys: Option<&'a Texts>,
    arguments: Vec<Option<&'a Numbers>>,
    groups: Vec<Option<usize>>,
}

impl KnownGroups<'_> {
    /// The first is for no text.
    #[inline]
    fn position(&self, document: u32) -> usize {
        self.keys.map_or(0, |it| it.ordinal(document).wrapping_add(1) as usize)
    }

    /// About the nanoseconds for a document.
    pub(crate) fn cost(&self) -> usize {
        4 * (1 + self.arguments.len())
    }
}

impl<'a> Collector<'a> {
    pub(crate) fn new(
        request: &'a Request,
        selection: &Selection,
        context: &Context,
        share: &Share<'_>,
    ) -> Collector<'a> {
        let (steps, begun) = if let Output::Aggregate(it) = &request.output {
            (&it.early[..], it.begun())
        } else {
            (&[][..], &[][..])
        };
        let (kept, order) = match (selection.nearest(), begun) {
            (Some(nearest), _) => (nearest.count, &[(DISTANCE, false)][..]),
            (_, [Step::Sort(order), Step::Limit(ranks), ..]) => (ranks.end, &order[..]),
            (_, [Step::Limit(ranks), ..]) => (ranks.end, &[][..]),
            _ => match selection.wanted {
                Wanted::First { count, .. } => (count, &[][..]),
                _ => (context.count.unwrap_or(usize::MAX), &[][..]),
            },
        };
        let Share { bytes_max, room_bytes, seed, .. } = *share;
        let groups = if let [Step::Group(grouping), ..] = begun {
            Some(Groups::new(grouping, bytes_max, seed))
        } else {
            None
        };
        let fields = groups
            .as_ref()
            .filter(|_| steps.is_empty())
            .and_then(|it| it.fields(&request.columns, &share.snapshot.schema));
        Collector {
            steps,
            groups,
            fields,
            rows: Vec::new(),
            kept,
            order,
            bytes: 0,
            bytes_max,
            room_bytes,
            passed: 0,
        }
    }

    pub(crate) fn kept(&self) -> usize {
        self.kept
    }

    /// `None` unless the rows are only grouped, and by columns of the index.
    pub(crate) fn known_groups<'s>(&self, segment: &'s Segment) -> Option<KnownGroups<'s>> {
        let GroupFields { key, arguments } = self.fields.as_ref()?;
        let keys = key.map(|field| &segment.field(field).texts);
        let arguments = arguments.iter().map(|field| field.map(|it| &segment.field(it).numbers)).collect();
        Some(KnownGroups {
            keys,
            arguments,
            groups: vec![None; 1 + keys.map_or(0, |it| it.sorted.len() as usize)],
        })
    }

    /// Adds a document whose group is known; false if it needs a row.
    #[inline]
    pub(crate) fn add_document(&mut self, known: &KnownGroups<'_>, document: u32) -> bool {
        let (Some(groups), Some(group)) = (&mut self.groups, known.groups[known.position(document)]) else {
            return false;
        };
        groups.add_document(group, &known.arguments, document);
        self.passed += 1;
        true
    }

    /// After the row of that document has been added. The beginning of a long text does not tell its group.
    pub(crate) fn remember_group(&self, known: &mut KnownGroups<'_>, document: u32) {
        let (at, text) = (known.position(document), known.keys.and_then(|it| it.of(document)));
        known.groups[at] = self
            .groups
            .as_ref()
            .map(|it| it.last)
            .filter(|_| text.is_none_or(|it| it.len() <= SORTED_BYTES_MAX));
    }

    /// It may take the cells out of the row.
    #[inline]
    pub(crate) async fn add(&mut self, row: &mut Row, pace: &mut Pace) -> Result<()> {
        let mut bytes = 0;
        for step in self.steps {
            if !step.passes(row, &mut bytes, self.bytes_max, pace).await? {
                return Ok(());
            }
        }
        self.passed += 1;
        if let Some(groups) = &mut self.groups {
            groups.add(row, pace).await?;
            return check_size(groups.len(), 0, self.bytes_max);
        }
        self.bytes += memory_bytes(row);
        self.rows.push(std::mem::replace(row, Row::with_capacity(row.len())));
        let is_large = check_size(self.rows.len(), self.bytes, self.bytes_max).is_err();
        if is_large || self.rows.len() > self.kept.saturating_add(self.kept.max(DROPPED_MIN)) {
            self.trim(pace).await;
        }
        check_size(self.rows.len(), self.bytes, self.bytes_max)?;
        self.row_bytes_beyond_room().map_or(Ok(()), |_| Err(too_large(self.bytes)))
    }

    /// The mean size of its rows, if they need more than its room even when it has dropped all that it may.
    pub(crate) fn row_bytes_beyond_room(&self) -> Option<usize> {
        let is_beyond = self.bytes > self.room_bytes && self.bytes <= self.bytes_max;
        (is_beyond && self.rows.len() <= self.kept).then(|| self.bytes / self.rows.len())
    }

    /// The key after which no row is needed, if it is known.
    pub(crate) async fn last_key(&mut self, pace: &mut Pace) -> Option<Cell> {
        self.trim(pace).await;
        self.rows.iter().map(|row| &row[KEY]).max().filter(|_| self.rows.len() == self.kept).cloned()
    }

    pub(crate) async fn finish(mut self, pace: &mut Pace) -> Vec<Row> {
        self.trim(pace).await;
        match self.groups {
            Some(groups) => groups.into_rows(|_, state| state.into_cell(), pace).await,
            None => self.rows,
        }
    }

    async fn trim(&mut self, pace: &mut Pace) {
        if self.rows.len() > self.kept {
            sort(&mut self.rows, self.order, pace).await;
            self.bytes -= self.rows.drain(self.kept..).map(|row| memory_bytes(&row)).sum::<usize>();
        }
    }
}
