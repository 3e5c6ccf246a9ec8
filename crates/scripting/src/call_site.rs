//! What the bytecode around a call shows of it. A host that has to guess replies can use that.

/// A place at which a script calls a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CallSite {
    /// The same in every run, and rarely that of another place in the script.
    pub id: u32,
    /// What the script does with the reply.
    pub usage: Usage,
}

/// What a script does with a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Usage {
    /// It may do anything.
    #[default]
    Unknown,
    /// The call is a statement. The script can tell only whether the reply is an error, so any other reply may stand
    /// for the true one.
    Discarded,
    /// It first compares the reply with a number: `redis.call(...) == 1`.
    Compared {
        /// A reply behind which the script has more code than behind the `other`.
        leading_on: i16,
        /// A reply for which the comparison has the other outcome.
        other: i16,
        /// That number, if the script does nothing else with the reply. Any reply may then stand for the true one,
        /// if it is no error and the comparison has the same outcome.
        only_with: Option<i16>,
    },
    /// It only asks whether there is a value, and has more code for that case: `if redis.call(...) then`.
    Tested,
}

impl Usage {
    /// From what `lua_callsite` reports: see `build.rs`.
    pub(crate) fn of_test(outcome: i32, number: f64) -> Usage {
        let (equal, unequal) = (number as i16, i16::from(number == 0.0));
        let only_with = (outcome > 4).then_some(equal);
        match outcome {
            3 => Usage::Tested,
            _ if f64::from(equal) != number => Usage::Unknown,
            1 | 5 => Usage::Compared { leading_on: equal, other: unequal, only_with },
            2 | 6 => Usage::Compared { leading_on: unequal, other: equal, only_with },
            _ => Usage::Unknown,
        }
    }
}
