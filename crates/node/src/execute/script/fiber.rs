//! A fiber: a function that can be suspended midway, on a stack of its own.
//!
//! Lua cannot wait for another node, but its caller can if Lua's stack frames are preserved meanwhile.
#![allow(unsafe_code)]

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult};
use std::io;
use std::mem::ManuallyDrop;
use std::thread::ThreadId;

/// As much as a thread has.
const STACK_BYTES: usize = 2 * 1024 * 1024;

/// The stack of one fiber at a time.
pub(crate) struct Stack(DefaultStack);

impl Stack {
    /// # Errors
    /// When there is no memory for it.
    pub(crate) fn new() -> io::Result<Stack> {
        DefaultStack::new(STACK_BYTES).map(Stack)
    }
}

/// The result of resuming a fiber.
pub(crate) enum Step<Q, R> {
    /// It is suspended until it is answered.
    Asks(Q),
    /// It has returned.
    Ended(R),
}

/// A function that yields `Q`, is resumed with `A` and returns `R`. It stays on the thread that created it.
pub(crate) struct Fiber<Q: 'static, A: 'static, R: 'static> {
    coroutine: ManuallyDrop<Coroutine<Option<A>, Q, R>>,
    thread: ThreadId,
}

// SAFETY: only `resume` and `drop` touch its stack, and only on the thread that created it.
unsafe impl<Q, A, R> Send for Fiber<Q, A, R> {}

impl<Q, A, R> Fiber<Q, A, R> {
    /// A fiber that starts at the first [`Fiber::resume`]. `run` yields by calling its argument; an answer of
    /// `None` tells it to return without yielding again.
    pub(crate) fn new(
        stack: Stack,
        run: impl FnOnce(&dyn Fn(Q) -> Option<A>) -> R + 'static,
    ) -> Fiber<Q, A, R> {
        let coroutine =
            Coroutine::with_stack(stack.0, move |yielder, _| run(&|question| yielder.suspend(question)));
        Fiber { coroutine: ManuallyDrop::new(coroutine), thread: std::thread::current().id() }
    }

    /// The stack of one that has returned.
    pub(crate) fn into_stack(self) -> Stack {
        let mut fiber = ManuallyDrop::new(self);
        // SAFETY: the fiber is not dropped, and not used again.
        Stack(unsafe { ManuallyDrop::take(&mut fiber.coroutine) }.into_stack())
    }

    /// Runs it until it yields or returns. It must not have returned already.
    pub(crate) fn resume(&mut self, answer: Option<A>) -> Step<Q, R> {
        assert_eq!(self.thread, std::thread::current().id(), "a fiber stays on its thread");
        match self.coroutine.resume(answer) {
            CoroutineResult::Yield(question) => Step::Asks(question),
            CoroutineResult::Return(result) => Step::Ended(result),
        }
    }
}

impl<Q, A, R> Drop for Fiber<Q, A, R> {
    fn drop(&mut self) {
        // On another thread, the only safe option is to leak it.
        if self.thread != std::thread::current().id() {
            return;
        }
        // Unwinding through C frames is not possible, so it has to return.
        while self.coroutine.started() && !self.coroutine.done() {
            self.coroutine.resume(None);
        }
        // SAFETY: it is dropped only here, and not used afterwards.
        unsafe { ManuallyDrop::drop(&mut self.coroutine) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn questions_are_answered_in_turn() {
        let mut fiber = Fiber::new(Stack::new().expect("a stack"), |ask: &dyn Fn(u32) -> Option<u32>| {
            let first = ask(1).unwrap_or(0);
            first + ask(2).unwrap_or(0)
        });
        assert!(matches!(fiber.resume(None), Step::Asks(1)));
        assert!(matches!(fiber.resume(Some(10)), Step::Asks(2)));
        assert!(matches!(fiber.resume(Some(20)), Step::Ended(30)));
    }

    #[test]
    fn a_dropped_fiber_ends() {
        let held = Arc::new(());
        let make = || {
            let held = Arc::clone(&held);
            Fiber::new(Stack::new().expect("a stack"), move |ask: &dyn Fn(()) -> Option<()>| {
                while ask(()).is_some() {}
                drop(held);
            })
        };
        let unused = make();
        let mut asking = make();
        assert!(matches!(asking.resume(None), Step::Asks(())));
        assert_eq!(Arc::strong_count(&held), 3);
        drop((unused, asking));
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
