//! What a primary is told beside the arguments of a request, as rows of a [`Partial`] (`docs/internals/formats/links.md`).
//!
//! Release 0.2.0 keeps its statistics in the sums, and passes rows on unread. So while a cluster is upgraded, the nodes of
//! each release score by their own documents together.

use crate::cell::Cell;
use crate::partial::Partial;
use crate::score::Statistics;

/// The first cell of a row.
const STATISTICS: f64 = 0.0;
const CURSOR: f64 = 1.0;
const TRANSACTION: f64 = 2.0;

/// What a primary is told beside the arguments of a request.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Context {
    /// Those of all primaries.
    pub(crate) statistics: Option<Statistics>,
    /// A cursor wants so many rows, of the keys after this one.
    pub(crate) count: Option<usize>,
    pub(crate) after: Option<Vec<u8>>,
    /// The id of the transaction whose writes the request sees, as the node encodes it.
    pub transaction: Option<Vec<u8>>,
}

impl Context {
    /// Adds what the rows say; `None` if one is malformed.
    pub fn add(&mut self, partial: &Partial) -> Option<()> {
        for row in &partial.rows {
            match (row.first()?.number()?, &row[1..]) {
                (STATISTICS, [documents, length, with_term @ ..]) => {
                    let sum = self.statistics.get_or_insert_default();
                    (sum.documents, sum.length) =
                        (sum.documents + documents.number()?, sum.length + length.number()?);
                    sum.with_term.resize(with_term.len(), 0.0);
                    for (sum, more) in sum.with_term.iter_mut().zip(with_term) {
                        *sum += more.number()?;
                    }
                }
                (CURSOR, [count, after]) => {
                    (self.count, self.after) =
                        (Some(count.number()? as usize), after.text().map(<[u8]>::to_vec));
                }
                (TRANSACTION, [id]) => self.transaction = Some(id.text()?.to_vec()),
                _ => return None,
            }
        }
        Some(())
    }

    /// Its rows, behind those of the primaries' statistics.
    pub fn appended_to(self, mut statistics: Partial) -> Partial {
        statistics.rows.append(&mut Partial::from(self).rows);
        statistics
    }
}

impl From<Context> for Partial {
    fn from(Context { statistics, count, after, transaction }: Context) -> Partial {
        let statistics =
            statistics.map(|it| [STATISTICS, it.documents, it.length].into_iter().chain(it.with_term));
        let after = after.map_or(Cell::Null, Cell::of_text);
        let rows = [
            statistics.map(|numbers| numbers.map(Cell::Number).collect()),
            count.map(|count| vec![Cell::Number(CURSOR), Cell::Number(count as f64), after]),
            transaction.map(|id| vec![Cell::Number(TRANSACTION), Cell::of_text(id)]),
        ];
        Partial { sums: Vec::new(), rows: rows.into_iter().flatten().collect() }
    }
}
