//! Long work is a future that returns to its caller a few times in each millisecond. Dropping it cancels it.

use std::cmp::Ordering;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// About the nanoseconds between two returns.
const SLICE_COST: usize = 400_000;
/// So many items are sorted without a return.
const SORTED_RUN: usize = 1_024;
/// About the nanoseconds of a comparison.
const COMPARISON_COST: usize = 25;

/// Work that is done in slices.
pub type Job<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Makes the future in its place. It has kilobytes of room for its later states, which `Box::pin` would copy.
#[inline(always)]
pub fn job<'a, F: Future + Send + 'a>(work: impl FnOnce() -> F) -> Job<'a, F::Output> {
    Pin::<Box<F>>::from(Box::write(Box::new_uninit(), work()))
}

/// Does one slice of a job, and returns its result if that has ended it.
pub fn advance<T>(job: &mut Job<'_, T>) -> Option<T> {
    match job.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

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

    /// A stable merge sort.
    pub(crate) async fn sort<T>(&mut self, items: &mut Vec<T>, order: impl Fn(&T, &T) -> Ordering) {
        for run in items.chunks_mut(SORTED_RUN) {
            run.sort_by(&order);
            self.spend(run.len() * run.len().ilog2() as usize * COMPARISON_COST).await;
        }
        let mut width = SORTED_RUN;
        while width < items.len() {
            let mut rest = std::mem::replace(items, Vec::with_capacity(items.len())).into_iter();
            while rest.len() > 0 {
                let mut left = rest.by_ref().take(width).collect::<Vec<T>>().into_iter().peekable();
                for right in rest.by_ref().take(width) {
                    while let Some(earlier) = left.next_if(|it| order(it, &right).is_le()) {
                        items.push(earlier);
                        self.spend(COMPARISON_COST).await;
                    }
                    items.push(right);
                    self.spend(COMPARISON_COST).await;
                }
                items.extend(left);
            }
            width *= 2;
        }
    }
}

/// Does all slices at once, and also says how many they were.
pub fn finish<T>(work: impl Future<Output = T> + Send) -> (T, usize) {
    let mut job: Job<'_, T> = Box::pin(work);
    (1..).find_map(|slices| Some((advance(&mut job)?, slices))).expect("the range has no end")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_sort_is_stable_and_takes_many_slices() {
        let mut random = stdx::Random::seeded(1);
        let mut items: Vec<_> = (0..50_001).map(|at| (random.below(100), at)).collect();
        let mut expected = items.clone();
        expected.sort();
        let ((), slices) = finish(Pace::default().sort(&mut items, |a, b| a.0.cmp(&b.0)));
        assert!(items == expected && slices > 20, "{slices}");
    }
}
