//! CL.THROTTLE: a rate limiter by the generic cell rate algorithm, with the interface of redis-cell.
//!
//! The key holds the time at which the whole burst is available again, in nanoseconds since the Unix epoch,
//! and expires then. Each token that is granted moves that time on by `period / count`.

use super::ROW;
use super::number::integer_of;
use crate::error::{CommandError, Outcome, answer, integer, reply_numbers};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use stdx::Wall;

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "cl.throttle",
    arity: -5,
    shortcut: Shortcut::Batch,
    flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
    since: "0.1.0",
    complexity: "O(1)",
    summary: "Takes tokens from a rate limiter, or says how long to wait for them.",
    run: Run::Write(|ctx, args, reply| {
        let outcome = throttle(ctx, args).map(|numbers| reply_numbers(reply, &numbers));
        answer(outcome, reply);
    }),
    ..ROW
}];

const SECOND_NS: u128 = 1_000_000_000;
const MILLISECOND_NS: u128 = 1_000_000;
/// The latest time that the key can hold as an integer: in the year 2262.
const TIME_MAX_NS: u128 = i64::MAX as u128;
/// In place of the time until a retry: none is needed, or none can succeed.
const NO_RETRY: i64 = -1;

/// Whether it refuses, the capacity, the tokens left, and the seconds until a retry and until it is full.
fn throttle(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<[i64; 5]> {
    if args.len() > 6 {
        return Err(CommandError::Arity("cl.throttle"));
    }
    let capacity = amount(args.at(2), 0, "max-burst")? + 1;
    let (count, period) = (amount(args.at(3), 1, "count")?, amount(args.at(4), 1, "period")?);
    let quantity = args.get(5).map_or(Ok(1), |arg| amount(arg, 0, "quantity"))?;
    let key = args.at(1);
    let now = u128::from(ctx.now.0) * MILLISECOND_NS;
    let interval = period * SECOND_NS / count;
    if interval == 0 {
        return Err(CommandError::Other("the rate must be at most 1000000000 per second"));
    }
    let window = interval.saturating_mul(capacity);
    if now.saturating_add(window) > TIME_MAX_NS {
        return Err(CommandError::Other("max-burst takes too long to refill at this rate"));
    }
    let full_at = ctx.get(key).map_or(Ok(0), |entry| integer_of(&entry))?;
    let mut used = u128::from(full_at.max(0).unsigned_abs()).saturating_sub(now);
    let wanted = used + interval * quantity;
    let is_refused = wanted > window;
    if !is_refused && quantity > 0 {
        used = wanted;
        let expire_at = Wall((now + used).div_ceil(MILLISECOND_NS) as u64);
        ctx.update_string(key, itoa::Buffer::new().format(now + used).as_bytes(), Some(expire_at));
    }
    let seconds = |span: u128| span.div_ceil(SECOND_NS) as i64;
    let retry = if is_refused && quantity <= capacity { seconds(wanted - window) } else { NO_RETRY };
    let left = window.saturating_sub(used) / interval;
    Ok([i64::from(is_refused), capacity as i64, left as i64, retry, seconds(used)])
}

fn amount(arg: &[u8], least: u128, name: &str) -> Outcome<u128> {
    let amount = u128::try_from(integer(arg)?).ok().filter(|amount| *amount >= least);
    amount.ok_or_else(|| CommandError::Echo(format!("{name} must be at least {least}")))
}
