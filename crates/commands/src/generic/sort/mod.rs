//! SORT and SORT_RO: sorts a list, set or sorted set, optionally by or into keys named after its elements.
//!
//! The keys of BY and GET depend on the elements, so no row can declare them. If all their partitions are
//! locked (there is only one, or a hash tag ensures it) they are simply looked up. Otherwise the caller
//! fetches them first ([`derived_keys`]); where it cannot, in a transaction, the error is Redis Cluster's.

mod pattern;
mod request;
mod rows;

use crate::error::{CommandError, Outcome, answer};
use crate::{Args, Command, ReadCtx, Run, WriteCtx};
use effect::{ElementsBuilder, Kind};
use pattern::Pattern;
use protocol::Reply;
use request::Request;
pub(crate) use rows::COMMANDS;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use store::{EntryRef, ValueRef};

/// Longest weight in bytes; a longer text is not accepted as a number.
const WEIGHT_BYTES_MAX: usize = 5_000;
const NOT_NUMBERS: CommandError = CommandError::Other("One or more scores can't be converted into double");

/// Looks up what a pattern names of an element.
type Look<'l> = &'l mut dyn FnMut(Pattern<'_>, &[u8]) -> Option<Vec<u8>>;

fn sort<const IS_IN_SCRIPT: bool>(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = Request::parse(args, true, &|pattern| ctx.holds(pattern.slot())).and_then(|mut request| {
        request.is_in_script = IS_IN_SCRIPT;
        let elements = elements_of(ctx.read(args.at(1)), &mut request)?;
        let look = &mut |pattern: Pattern<'_>, element: &[u8]| {
            let key = pattern.key(element)?;
            pattern.value(ctx.read(&key))
        };
        let sorted = sorted(elements, &request, look)?;
        let Some(key) = request.store else {
            show(&sorted, &request, look, reply);
            return Ok(());
        };
        let mut stored = ElementsBuilder::new();
        // A list begins with its revision.
        stored.push(&0u64.to_le_bytes());
        each_value(&sorted, &request, look, &mut |value| stored.push(value.unwrap_or_default()));
        reply.integer(store(ctx, key, &stored)?);
        Ok(())
    });
    answer(outcome, reply);
}

fn sort_ro<const IS_IN_SCRIPT: bool>(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome =
        Request::parse(args, false, &|pattern| ctx.holds(pattern.slot())).and_then(|mut request| {
            request.is_in_script = IS_IN_SCRIPT;
            let elements = elements_of(ctx.get(args.at(1)), &mut request)?;
            let look = &mut |pattern: Pattern<'_>, element: &[u8]| {
                let key = pattern.key(element)?;
                pattern.value(ctx.get(&key))
            };
            let sorted = sorted(elements, &request, look)?;
            show(&sorted, &request, look, reply);
            Ok(())
        });
    answer(outcome, reply);
}

/// Stores the list, and gives its length; without elements the key is gone.
fn store(ctx: &mut WriteCtx<'_>, key: &[u8], stored: &ElementsBuilder) -> Outcome<i64> {
    let elements = stored.elements();
    let count = elements.len() - 1;
    let elements = if count == 0 { effect::Elements::words(&[]) } else { elements };
    ctx.store_collection(key, Kind::List, elements)?;
    Ok(count as i64)
}

/// The handler of a command that a script calls. Only that of SORT differs: there, BY a constant sorts a set.
pub fn in_script(command: &Command) -> Run {
    match command.run {
        Run::Write(_) if command.derives_keys() => Run::Write(sort::<true>),
        Run::Read(_) if command.derives_keys() => Run::Read(sort_ro::<true>),
        run => run,
    }
}

/// Whether BY or GET derives keys that may lie outside the slot of the sorted key.
pub fn derives_keys(args: Args<'_>) -> bool {
    let own = args.get(1).map(stdx::crc16::slot_of);
    let elsewhere = |pattern: Pattern<'_>| pattern.makes_keys() && pattern.slot() != own;
    // Invalid arguments get their error when the command runs with all keys available.
    Request::parse(args, true, &|_| true).map_or(true, |request| request.patterns().any(elsewhere))
}

/// The keys that BY and GET make of the elements of what SORT sorts, each with whether it is read whichever
/// elements LIMIT selects.
pub fn derived_keys(args: Args<'_>, source: Option<EntryRef<'_>>) -> BTreeMap<Vec<u8>, bool> {
    let mut keys = BTreeMap::new();
    let Ok(mut request) = Request::parse(args, true, &|_| true) else { return keys };
    let Ok(elements) = elements_of(source, &mut request) else { return keys };
    let selects_all = request.range(elements.len()).len() == elements.len();
    for pattern in request.patterns() {
        let is_read = selects_all || (!request.keeps_order() && request.by == Some(pattern));
        for key in elements.iter().filter_map(|element| pattern.key(element)) {
            *keys.entry(key).or_default() |= is_read;
        }
    }
    keys
}

/// The key of every read that BY and GET make, given the entries of all keys.
pub fn derived_reads<'e>(
    args: Args<'_>,
    is_in_script: bool,
    entry_of: impl Fn(&[u8]) -> Option<EntryRef<'e>>,
) -> Vec<Vec<u8>> {
    let mut reads = Vec::new();
    let Ok(mut request) = Request::parse(args, true, &|_| true) else { return reads };
    request.is_in_script = is_in_script;
    let Ok(elements) = elements_of(entry_of(args.at(1)), &mut request) else { return reads };
    let look = &mut |pattern: Pattern<'_>, element: &[u8]| {
        let key = pattern.key(element)?;
        let value = pattern.value(entry_of(&key));
        reads.push(key);
        value
    };
    if let Ok(sorted) = sorted(elements, &request, look) {
        each_value(&sorted, &request, look, &mut |_| {});
    }
    reads
}

/// The elements, in their own order where that is the one that is asked for.
fn elements_of(entry: Option<EntryRef<'_>>, request: &mut Request<'_>) -> Outcome<Vec<Vec<u8>>> {
    let mut elements = Vec::new();
    match entry.map(|entry| entry.value()) {
        None => {}
        Some(ValueRef::List(list)) => elements.extend(list.iter().map(<[u8]>::to_vec)),
        Some(ValueRef::Set(set)) => {
            request.order_set();
            set.for_each(&mut |member| elements.push(member.to_vec()));
            return Ok(elements);
        }
        Some(ValueRef::SortedSet(set)) => elements.extend(set.iter().map(|(_, member)| member.to_vec())),
        Some(_) => return Err(CommandError::WrongType),
    }
    // Sets have no order to reverse.
    if request.keeps_order() && request.descending {
        elements.reverse();
    }
    Ok(elements)
}

/// What an element is compared by.
enum Weight {
    /// It does not matter, or is the element itself.
    None,
    Number(f64),
    Text(Option<Vec<u8>>),
}

/// The elements in the requested order, cut to LIMIT.
fn sorted(mut elements: Vec<Vec<u8>>, request: &Request<'_>, look: Look<'_>) -> Outcome<Vec<Vec<u8>>> {
    let range = request.range(elements.len());
    if request.keeps_order() {
        elements.truncate(range.end);
        return Ok(elements.split_off(range.start));
    }
    let mut weighted = Vec::with_capacity(elements.len());
    for element in elements {
        let weight = weigh(&element, request, look)?;
        weighted.push((weight, element));
    }
    weighted.sort_by(|a, b| {
        let order = compare(a, b);
        if request.descending { order.reverse() } else { order }
    });
    weighted.truncate(range.end);
    Ok(weighted.drain(range.start..).map(|(_, element)| element).collect())
}

fn weigh(element: &[u8], request: &Request<'_>, look: Look<'_>) -> Outcome<Weight> {
    let value = match request.by {
        Some(pattern) => look(pattern, element),
        None if request.alpha => return Ok(Weight::None),
        None => Some(element.to_vec()),
    };
    if request.alpha {
        return Ok(Weight::Text(value));
    }
    // A missing weight is zero.
    let Some(value) = value else { return Ok(Weight::Number(0.0)) };
    number(&value).map(Weight::Number).ok_or(NOT_NUMBERS)
}

/// Parses the whole text as strtod(3) does; an empty text is zero.
fn number(text: &[u8]) -> Option<f64> {
    // C strings end at their first NUL.
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Some(0.0);
    }
    let blank = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0x0b;
    let text = &text[text.iter().position(|byte| !blank(byte))?..];
    if text.len() > WEIGHT_BYTES_MAX {
        return None;
    }
    protocol::parse_f64(text)
}

fn compare(a: &(Weight, Vec<u8>), b: &(Weight, Vec<u8>)) -> Ordering {
    match (&a.0, &b.0) {
        (Weight::Number(one), Weight::Number(other)) => {
            one.partial_cmp(other).unwrap_or(Ordering::Equal).then_with(|| a.1.cmp(&b.1))
        }
        (Weight::Text(one), Weight::Text(other)) => one.cmp(other),
        _ => a.1.cmp(&b.1),
    }
}

fn show(sorted: &[Vec<u8>], request: &Request<'_>, look: Look<'_>, reply: &mut Reply<'_>) {
    reply.array(sorted.len() * request.gets.len().max(1));
    each_value(sorted, request, look, &mut |value| match value {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    });
}

/// Visits the output for each element: the element itself, or what GET names.
fn each_value(
    sorted: &[Vec<u8>],
    request: &Request<'_>,
    look: Look<'_>,
    visit: &mut dyn FnMut(Option<&[u8]>),
) {
    for element in sorted {
        if request.gets.is_empty() {
            visit(Some(element));
        }
        for pattern in &request.gets {
            match pattern {
                Pattern::Element => visit(Some(element)),
                pattern => visit(look(*pattern, element).as_deref()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_read_as_strtod_does() {
        for (text, value) in [
            (&b"10"[..], Some(10.0)),
            (b"", Some(0.0)),
            (b" \t3.5", Some(3.5)),
            (b"0x10", Some(16.0)),
            (b"-inf", Some(f64::NEG_INFINITY)),
            (b"1\0x", Some(1.0)),
            (b" ", None),
            (b"1 ", None),
            (b"nan", None),
            (b"1e999", None),
            (b"ten", None),
        ] {
            assert_eq!(number(text), value, "{}", text.escape_ascii());
        }
    }
}
