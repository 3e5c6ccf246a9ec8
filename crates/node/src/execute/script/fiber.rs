//! A function that stands still in its middle, on a stack of its own.
//!
//! Lua cannot wait for another node. Whoever called it can, if Lua's frames stay where they are meanwhile.
#![allow(unsafe_code)]

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult};
use std::io;
use std::mem::ManuallyDrop;
use std::thread::ThreadId;

/// As much as a thread has.
const STACK_BYTES: usize = 2 * 1024 * 1024;

/// Room for the frames of one function at a time.
pub(crate) struct Stack(DefaultStack);

impl Stack {
    /// # Errors
    /// When there is no memory for it.
    pub(crate) fn new() -> io::Result<Stack> {
        DefaultStack::new(STACK_BYTES).map(Stack)
    }
}

/// How far a function has come.
pub(crate) enum Step<Q, R> {
    /// It stands still until it is answered.
    Asks(Q),
    /// It has returned.
    Ended(R),
}

/// A function that asks `Q`, is answered `A` and returns `R`. It stays on the thread that has made it.
pub(crate) struct Fiber<Q: 'static, A: 'static, R: 'static> {
    coroutine: ManuallyDrop<Coroutine<Option<A>, Q, R>>,
    thread: ThreadId,
}

// SAFETY: what stands on its stack is touched by `resume` and `drop` alone, and they do so only on the thread that has made it.
unsafe impl<Q, A, R> Send for Fiber<Q, A, R> {}

impl<Q, A, R> Fiber<Q, A, R> {
    /// A function that begins with the first [`Fiber::resume`]. It asks by what it is given; an answer of `None` tells it to come to
    /// its end without asking again.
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

    /// Lets it go on until it asks or returns. It must not have returned already.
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
        // On another thread there is nothing to be done about it but to leave it as it is.
        if self.thread != std::thread::current().id() {
            return;
        }
        // Unwinding past frames of C is not possible: it has to return.
        while self.coroutine.started() && !self.coroutine.done() {
            self.coroutine.resume(None);
        }
        // SAFETY: this is the only place, and nobody uses it afterwards.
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
    fn whoever_is_dropped_comes_to_an_end() {
        let held = Arc::new(());
        let make = || {
            let held = Arc::clone(&held);
            Fiber::new(Stack::new().expect("a stack"), move |ask: &dyn Fn(()) -> Option<()>| {
                while ask(()).is_some() {}
                drop(held);
            })
        };
        let (unused, mut asking) = (make(), make());
        assert!(matches!(asking.resume(None), Step::Asks(())));
        assert_eq!(Arc::strong_count(&held), 3);
        drop((unused, asking));
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
