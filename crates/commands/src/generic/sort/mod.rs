//! SORT and SORT_RO: sorts a list, set or sorted set, optionally by or into keys named after its elements.
//!
//! The keys of BY and GET depend on the elements, so no row can declare them. If all their partitions are
//! locked (there is only one, or a hash tag ensures it) they are simply looked up. Otherwise the caller
//! fetches them first ([`derived_keys`]); where it cannot, in a transaction, the error is Redis Cluster's.

mod pattern;
mod request;
mod rows;

use crate::context::NewValue;
use crate::error::{CommandError, Outcome, answer};
use crate::{Args, Command, ReadCtx, Run, WriteCtx};
use effect::Kind;
use pattern::Pattern;
use protocol::Reply;
use request::Request;
pub(crate) use rows::COMMANDS;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use store::{EntryRef, ValueRef};

/// Longest weight in bytes; a longer text is not accepted as a number.
const WEIGHT_BYTES_MAX: usize = 5_000;
const NOT_NUMBERS: CommandError = CommandError::Other("One or more scores can't be converted into double");

type Element<'e> = Cow<'e, [u8]>;

/// Looks up what a pattern names of an element.
type Look<'l> = &'l mut dyn FnMut(Pattern<'_>, &[u8]) -> Option<Vec<u8>>;

fn sort<const IS_IN_SCRIPT: bool>(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = Request::parse(args, true, &|pattern| ctx.holds(pattern.slot())).and_then(|mut request| {
        request.is_in_script = IS_IN_SCRIPT;
        let mut list = ctx.new_value(Kind::List);

        let elements = elements_of(ctx.read(args.at(1)), &mut request)?;
        if request.patterns().any(|pattern| pattern.makes_keys()) {
            let elements = owned(elements);
            output(
                elements,
                &request,
                &mut |pattern, element| pattern.value(ctx.read(&pattern.key(element)?)),
                Some(&mut list),
                reply,
            )?;
        } else {
            output(elements, &request, &mut |_, _| None, Some(&mut list), reply)?;
        }
        if let Some(key) = request.store {
            reply.integer(ctx.store_value(key, list)?);
        }
        Ok(())
    });
    answer(outcome, reply);
}

fn sort_ro<const IS_IN_SCRIPT: bool>(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome =
        Request::parse(args, false, &|pattern| ctx.holds(pattern.slot())).and_then(|mut request| {
            request.is_in_script = IS_IN_SCRIPT;
            let elements = elements_of(ctx.get(args.at(1)), &mut request)?;
            if !request.patterns().any(|pattern| pattern.makes_keys()) {
                return output(elements, &request, &mut |_, _| None, None, reply);
            }
            let elements = owned(elements);
            output(
                elements,
                &request,
                &mut |pattern, element| pattern.value(ctx.get(&pattern.key(element)?)),
                None,
                reply,
            )
        });
    answer(outcome, reply);
}

/// Looking up other keys needs the context, from which the elements are borrowed.
fn owned(elements: Vec<Element<'_>>) -> Vec<Element<'static>> {
    elements.into_iter().map(|element| element.into_owned().into()).collect()
}

/// Sorts, and adds the result to the `list` if it is to be stored, or else to the reply.
fn output(
    elements: Vec<Element<'_>>,
    request: &Request<'_>,
    look: Look<'_>,
    list: Option<&mut NewValue>,
    reply: &mut Reply<'_>,
) -> Outcome<()> {
    let sorted = sorted(elements, request, look)?;
    match list.filter(|_| request.store.is_some()) {
        Some(list) => each_value(&sorted, request, look, &mut |value| list.push(value.unwrap_or_default())),
        None => show(&sorted, request, look, reply),
    }
    Ok(())
}

/// The handler of a command that a script calls. Only that of SORT differs: there, BY a constant sorts a set.
pub fn in_script(command: &Command) -> Run {
    match command.run {
        Run::Write(_) if command.derives_keys() => Run::Write(sort::<true>),
        Run::Read(_) if command.derives_keys() => Run::Read(sort_ro::<true>),
        run => run,
    }
}

/// Whether BY or GET reads keys that the arguments do not name. Those need locks, in whichever slot they are.
pub fn derives_keys(args: Args<'_>) -> bool {
    has_pattern(args, |pattern| pattern.makes_keys())
}

/// Whether such keys may lie outside the slot of the sorted key.
pub fn reaches_other_slots(args: Args<'_>, rules: &stdx::PrefixRules) -> bool {
    let own = args.get(1).map(|key| rules.slot_of(key));
    has_pattern(args, |pattern| pattern.makes_keys() && pattern.slot() != own)
}

fn has_pattern(args: Args<'_>, is_wanted: impl Fn(Pattern<'_>) -> bool) -> bool {
    // Invalid arguments get their error when the command runs with all keys available.
    Request::parse(args, true, &|_| true).map_or(true, |request| request.patterns().any(is_wanted))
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
fn elements_of<'e>(entry: Option<EntryRef<'e>>, request: &mut Request<'_>) -> Outcome<Vec<Element<'e>>> {
    let mut elements = Vec::with_capacity(entry.and_then(|entry| entry.value().elements_len()).unwrap_or(0));
    match entry.map(|entry| entry.value()) {
        None => {}
        Some(ValueRef::List(list)) => elements.extend(list.iter().map(Cow::from)),
        Some(ValueRef::Set(set)) => {
            request.order_set();
            match set.iter_large() {
                Some(members) => elements.extend(members.map(Cow::from)),
                None => set.for_each(&mut |member| elements.push(member.to_vec().into())),
            }
            return Ok(elements);
        }
        Some(ValueRef::SortedSet(set)) => elements.extend(set.iter().map(|(_, member)| Cow::from(member))),
        Some(_) => return Err(CommandError::WrongType),
    }
    // Sets have no order to reverse.
    if request.keeps_order() && request.descending {
        elements.reverse();
    }
    Ok(elements)
}

/// The elements in the requested order, cut to LIMIT.
fn sorted<'e>(
    mut elements: Vec<Element<'e>>,
    request: &Request<'_>,
    look: Look<'_>,
) -> Outcome<Vec<Element<'e>>> {
    let range = request.range(elements.len());
    let directed = |order: Ordering| if request.descending { order.reverse() } else { order };
    match request.by {
        _ if request.keeps_order() => {}
        None if request.alpha => elements.sort_unstable_by(|a, b| directed(a.cmp(b))),
        Some(pattern) if request.alpha => {
            let mut weighted: Vec<_> = elements.into_iter().map(|it| (look(pattern, &it), it)).collect();
            weighted.sort_by(|a, b| directed(a.0.cmp(&b.0)));
            elements = weighted.into_iter().map(|(_, element)| element).collect();
        }
        by => {
            let mut weighted = Vec::with_capacity(elements.len());
            for element in elements {
                // A missing weight is zero.
                let weight = by.map(|pattern| look(pattern, &element).unwrap_or_default());
                weighted.push((number(weight.as_deref().unwrap_or(&element)).ok_or(NOT_NUMBERS)?, element));
            }
            weighted.sort_unstable_by(|a, b| directed(a.partial_cmp(b).unwrap_or(Ordering::Equal)));
            elements = weighted.into_iter().map(|(_, element)| element).collect();
        }
    }
    elements.truncate(range.end);
    elements.drain(..range.start);
    Ok(elements)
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

fn show(sorted: &[Element<'_>], request: &Request<'_>, look: Look<'_>, reply: &mut Reply<'_>) {
    reply.array(sorted.len() * request.gets.len().max(1));
    each_value(sorted, request, look, &mut |value| match value {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    });
}

/// Visits the output for each element: the element itself, or what GET names.
fn each_value(
    sorted: &[Element<'_>],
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
