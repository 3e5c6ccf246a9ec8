//! What a script reaches outside of Lua.

use crate::CallSite;
use protocol::Reply;
use std::time::Duration;

/// The level of a line that a script logs, numbered as `redis.LOG_DEBUG` and its siblings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// `redis.LOG_DEBUG`, 0.
    Debug,
    /// `redis.LOG_VERBOSE`, 1.
    Verbose,
    /// `redis.LOG_NOTICE`, 2.
    Notice,
    /// `redis.LOG_WARNING`, 3.
    Warning,
}

impl Level {
    /// All levels, each at its number.
    pub(crate) const ALL: [Level; 4] = [Level::Debug, Level::Verbose, Level::Notice, Level::Warning];
}

/// The host's answer to the periodic check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tick {
    /// The script may continue.
    Continue,
    /// The script ends now, as with [`Tick::Kill`], because it has run for too long.
    TimeOut,
    /// The script ends now: SCRIPT KILL, FUNCTION KILL, or a library's load timeout. Lua code cannot catch
    /// it.
    Kill,
}

/// Everything a running script asks of the node. One host serves one run.
pub trait Host {
    /// Runs one command and writes its reply: one value.
    ///
    /// `words` is never empty. Errors start with their code (`WRONGTYPE ...`); script-specific refusals are
    /// in [`crate::Refusal`]. `reply` has the protocol version that the script chose with `redis.setresp`.
    fn call(&mut self, words: &[&[u8]], reply: &mut Reply<'_>);

    /// What a script calls. It is [`Host::call`] unless the host wants to know the `site`.
    fn call_from(&mut self, _site: &dyn Fn() -> CallSite, words: &[&[u8]], reply: &mut Reply<'_>) {
        self.call(words, reply);
    }

    /// Whether the user may run this command (`redis.acl_check_cmd`); `None` if there is no such command.
    fn acl_check(&mut self, words: &[&[u8]]) -> Option<bool>;

    /// Writes a line to the node's log (`redis.log`); what is below the log's level is the host's to drop.
    fn log(&mut self, level: Level, text: &[u8]);

    /// The CPU time of the process (`os.clock`).
    fn clock(&mut self) -> Duration;

    /// Asked every [`crate::TICK_INSTRUCTIONS`] instructions of Lua. The place to look at the clock, to serve
    /// what may be served while a script is busy, and to notice that it is to be killed.
    fn tick(&mut self) -> Tick;

    /// Called more often: whether so much time has passed that [`Host::tick`] should be called now.
    fn is_slow(&mut self) -> bool {
        false
    }

    /// Asked before a function whose changes to its library's variables [`crate::Engine::roll_back`] would not undo.
    /// If the answer is false, the function does not run.
    fn rule_out_roll_back(&mut self) -> bool {
        true
    }

    /// Where `math.random` begins, for a run that must be repeatable. Otherwise it goes on from the last run.
    fn random_state(&self) -> Option<u64> {
        None
    }
}
