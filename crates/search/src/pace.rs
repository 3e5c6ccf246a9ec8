//! Long work is a future that returns to its caller a few times in each millisecond. Dropping it cancels it.

use std::task::Poll;

/// About the nanoseconds between two returns.
const SLICE_COST: usize = 400_000;

/// Counts the work since the last return.
#[derive(Default, Debug)]
pub struct Pace(usize);

impl Pace {
    /// Counts work of about so many nanoseconds.
    #[inline]
    pub fn spend(&mut self, cost: usize) -> impl Future<Output = ()> {
        self.0 += cost;
        std::future::poll_fn(|_| {
            if self.0 < SLICE_COST {
                return Poll::Ready(());
            }
            self.0 = 0;
            Poll::Pending
        })
    }

    /// Returns to the caller now.
    pub fn pause(&mut self) -> impl Future<Output = ()> {
        self.spend(SLICE_COST)
    }
}
