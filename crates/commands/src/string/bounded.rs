//! INCREX: an increment with bounds and a TTL. The reply is the value and the increment that was applied.

use super::number::integer_of;
use super::{ROW, Unit, string_of};
use crate::error::{CommandError, Outcome, answer, reply_numbers};
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use effect::Effect;
use protocol::{FloatCounter, Reply, Version, parse_i64};
use stdx::Wall;

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "increx",
    arity: -2,
    shortcut: Shortcut::Batch,
    flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
    since: "8.8.0",
    complexity: "O(1)",
    summary: "Increments the number at a key within bounds, and sets its expiration time.",
    event: EventRule::OWN.computed(|args, _| {
        if (2..args.len()).any(|at| args.is(at, "byfloat")) { "incrbyfloat" } else { "incrby" }
    }),
    run: Run::Write(|ctx, args, reply| answer(increx(ctx, args, reply), reply)),
    ..ROW
}];

const NOT_INTEGER: &str = "is not an integer or out of range";
const NOT_FLOAT: &str = "is not a valid float";

#[derive(Clone, Copy)]
enum Increment {
    Integer(i64),
    Float(FloatCounter),
}

impl Increment {
    fn parse(text: &[u8], is_float: bool) -> Outcome<Increment> {
        let invalid = |why| CommandError::Echo(format!("Increment {why}"));
        if !is_float {
            return parse_i64(text).map(Increment::Integer).ok_or_else(|| invalid(NOT_INTEGER));
        }
        let by = FloatCounter::parse(text).ok_or_else(|| invalid(NOT_FLOAT))?;
        if !by.is_finite() {
            return Err(CommandError::Other("BYFLOAT increment cannot be Infinity"));
        }
        Ok(Increment::Float(by))
    }
}

#[derive(Default)]
struct Options<'a> {
    increment: Option<Increment>,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    /// A result beyond a bound becomes the bound; otherwise it changes nothing.
    saturates: bool,
    expiry: Option<(Unit, &'a [u8])>,
    persists: bool,
    /// ENX: a TTL that the key already has stays.
    keeps_ttl: bool,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>) -> Outcome<Options<'a>> {
        let mut options = Options::default();
        let mut argv = args.tail(2).iter().copied();
        while let Some(arg) = argv.next() {
            let is = |option: &str| arg.eq_ignore_ascii_case(option.as_bytes());
            let mut operand = || argv.next().ok_or(CommandError::Syntax);
            let changes_ttl = options.expiry.is_some() || options.persists;
            if (is("byint") || is("byfloat")) && options.increment.is_none() {
                options.increment = Some(Increment::parse(operand()?, is("byfloat"))?);
            } else if is("lbound") && options.lower.is_none() {
                options.lower = Some(operand()?);
            } else if is("ubound") && options.upper.is_none() {
                options.upper = Some(operand()?);
            } else if is("saturate") && !options.saturates {
                options.saturates = true;
            } else if is("enx") && !options.keeps_ttl && !options.persists {
                options.keeps_ttl = true;
            } else if is("persist") && !options.keeps_ttl && !changes_ttl {
                options.persists = true;
            } else {
                let unit = Unit::from_option(arg).filter(|_| !changes_ttl).ok_or(CommandError::Syntax)?;
                options.expiry = Some((unit, operand()?));
            }
        }
        Ok(options)
    }

    /// The lower and upper bound, by default `widest`.
    fn bounds<T: PartialOrd>(
        &self,
        parse: fn(&[u8]) -> Option<T>,
        widest: (T, T),
        invalid: &str,
    ) -> Outcome<(T, T)> {
        let bound = |text: Option<&[u8]>, default, name: &str| {
            text.map_or(Some(default), parse).ok_or_else(|| CommandError::Echo(format!("{name} {invalid}")))
        };
        let (lower, upper) = (bound(self.lower, widest.0, "LBOUND")?, bound(self.upper, widest.1, "UBOUND")?);
        if lower > upper {
            return Err(CommandError::Other("LBOUND can't be greater than UBOUND"));
        }
        Ok((lower, upper))
    }

    fn deadline(&self, now: Wall) -> Outcome<Option<Wall>> {
        if self.keeps_ttl && self.expiry.is_none() {
            return Err(CommandError::Other("ENX flag requires an expiration"));
        }
        self.expiry.map(|(unit, amount)| unit.deadline(amount, now, "increx")).transpose()
    }

    /// Writes the new value. A change of the TTL is a separate effect, because it is a separate event.
    fn store(&self, ctx: &mut WriteCtx<'_>, key: &[u8], value: &[u8], deadline: Option<Wall>) {
        let (exists, current) = ctx.peek(key).map_or((false, None), |entry| (true, entry.expire_at()));
        let at =
            deadline.filter(|_| !self.keeps_ttl || current.is_none() || ctx.has_default_ttl(ctx.db, key));
        if at.is_none_or(|at| at > ctx.now) {
            ctx.update_string(key, value, current);
            if at.is_some() || (self.persists && ctx.peek(key).is_some_and(|it| it.expire_at().is_some())) {
                ctx.emit(Effect::ExpireAt { db: ctx.db, key, at });
            }
        } else if exists {
            ctx.remove(key);
        } else {
            ctx.remove_stale(key);
        }
    }
}

fn increx(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let key = args.at(1);
    let options = Options::parse(args)?;
    match options.increment.unwrap_or(Increment::Integer(1)) {
        Increment::Integer(by) => {
            let numbers = add_integer(ctx, key, by, &options)?;
            reply_numbers(reply, &numbers);
        }
        Increment::Float(by) => {
            let texts = add_float(ctx, key, by, &options)?;
            reply.array(texts.len());
            for text in texts {
                // `Reply::double` would print other digits than those that are stored.
                match reply.version() {
                    Version::Resp2 => reply.bulk(&text),
                    Version::Resp3 => reply.raw(&[b",", &text[..], b"\r\n"].concat()),
                }
            }
        }
    }
    Ok(())
}

fn add_integer(ctx: &mut WriteCtx<'_>, key: &[u8], by: i64, options: &Options<'_>) -> Outcome<[i64; 2]> {
    let (lower, upper) = options.bounds(parse_i64, (i64::MIN, i64::MAX), NOT_INTEGER)?;
    let deadline = options.deadline(ctx.now)?;
    let old = ctx.get(key).map_or(Ok(0), |entry| integer_of(&entry))?;
    let new = old.saturating_add(by).clamp(lower, upper);
    if !options.saturates && old.checked_add(by) != Some(new) {
        return Ok([old, 0]);
    }
    let applied = new.checked_sub(old).ok_or(CommandError::Other("applied increment would overflow"))?;
    options.store(ctx, key, itoa::Buffer::new().format(new).as_bytes(), deadline);
    Ok([new, applied])
}

fn add_float(
    ctx: &mut WriteCtx<'_>,
    key: &[u8],
    by: FloatCounter,
    options: &Options<'_>,
) -> Outcome<[Vec<u8>; 2]> {
    let largest = FloatCounter::largest();
    let (lower, upper) = options.bounds(FloatCounter::parse, (-largest, largest), NOT_FLOAT)?;
    let deadline = options.deadline(ctx.now)?;
    let old = match ctx.get(key) {
        None => FloatCounter::ZERO,
        Some(entry) => FloatCounter::parse(&string_of(&entry)?.bytes()).ok_or(CommandError::NotFloat)?,
    };
    if !old.is_finite() {
        return Err(CommandError::Other("value cannot be Infinity"));
    }
    let new = match old + by {
        sum if sum.is_finite() && (lower..=upper).contains(&sum) => sum,
        _ if !options.saturates => return Ok([text_of(old)?, b"0".to_vec()]),
        sum if sum <= lower => lower,
        _ => upper,
    };
    let value = text_of(new)?;
    let applied = text_of(new + -old)?;
    options.store(ctx, key, &value, deadline);
    Ok([value, applied])
}

fn text_of(number: FloatCounter) -> Outcome<Vec<u8>> {
    let mut text = Vec::new();
    number.format(&mut text).map_err(|_| CommandError::Other("applied increment would be Infinity"))?;
    Ok(text)
}
