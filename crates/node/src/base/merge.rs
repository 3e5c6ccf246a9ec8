//! Merging the replies of several primaries or nodes into one.

use commands::Merge;
use commands::generic::scan;
use commands::top_keys::tracking;
use protocol::{Reply, Value};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::PartitionId;
use stdx::stores::Stores;

const NO_REPLY: &str = "ERR a node answered with something that is not a reply";

/// One SCAN step that spans several primaries.
pub(crate) struct ScanPlan {
    /// The last partition of each part.
    pub(crate) lasts: Vec<PartitionId>,
    /// The cursor to return if all parts were scanned to their end.
    pub(crate) next: u64,
    pub(crate) partitions: u16,
    /// They have the prefix rules.
    pub(crate) stores: Arc<Stores>,
    pub(crate) form: scan::CursorForm,
}

impl ScanPlan {
    /// Writes the keys found up to the first unfinished partition; the next step finds the rest again.
    pub(crate) fn merge(&self, parts: &[Vec<u8>], reply: &mut Reply<'_>) {
        let mut next = u64::MAX;
        let mut found = Vec::new();
        for (last, part) in self.lasts.iter().zip(parts) {
            let decoded = protocol::decode(part);
            let Ok(Some((Value::Array(items), _))) = decoded else {
                // Pass an error through.
                return reply.raw(part);
            };
            let mut items = items.into_iter();
            let cursor =
                items.next().as_ref().and_then(Value::as_bytes).and_then(|text| self.form.read(text));
            let cursor = cursor.unwrap_or(0);
            if cursor != 0 && scan::split_cursor(cursor).0 <= *last {
                next = next.min(cursor);
            }
            if let Some(Value::Array(keys)) = items.next() {
                found.extend(keys);
            }
        }
        let (end, inner) = scan::split_cursor(next);
        let is_before = |key: &[u8]| {
            let partition = self.stores.prefix_rules().partition_of(key, self.partitions);
            partition < end || (partition == end && inner != 0)
        };
        let entries = found.chunks(self.form.elements_per_key());
        let kept = entries.filter(|entry| entry.first().and_then(Value::as_bytes).is_some_and(is_before));
        let keys: Vec<Vec<u8>> = kept.flatten().filter_map(Value::as_bytes).map(<[u8]>::to_vec).collect();
        self.form.reply(if next == u64::MAX { self.next } else { next }, &keys, reply);
    }
}

/// Merges encoded replies. The first error becomes the reply; with `lenient`, only if all parts failed.
pub(crate) fn merge_parts(
    merge: Merge,
    parts: &[Vec<u8>],
    places: &[Vec<usize>],
    lenient: bool,
    reply: &mut Reply<'_>,
) {
    if merge == Merge::PerKey {
        return per_key(parts, places, reply);
    }
    let mut values = Vec::with_capacity(parts.len());
    let failed = |part: &Vec<u8>| part.first() == Some(&b'-');
    let lenient = lenient && !parts.iter().all(failed);
    for part in parts {
        if part.first() == Some(&b'-') {
            if lenient {
                continue;
            }
            reply.raw(part);
            return;
        }
        match protocol::decode(part) {
            Ok(Some((value, _))) => values.push(value),
            Ok(None) | Err(_) => {
                reply.error(NO_REPLY);
                return;
            }
        }
    }
    match merge {
        Merge::Sum => reply.integer(values.iter().filter_map(Value::as_integer).sum()),
        Merge::Ok => reply.ok(),
        Merge::PerKey => unreachable!("these parts are not decoded"),
        Merge::Concat => Value::Array(values.into_iter().flat_map(elements).collect()).encode(reply),
        Merge::Union => {
            let mut all: Vec<Value> = values.into_iter().flat_map(elements).collect();
            all.sort_by(|a, b| a.as_bytes().cmp(&b.as_bytes()));
            all.dedup_by(|a, b| a.as_bytes() == b.as_bytes());
            Value::Array(all).encode(reply);
        }
        Merge::SumPairs => sum_pairs(values).encode(reply),
        Merge::Greatest(most) => greatest(values, most).encode(reply),
        Merge::HotKeys => hot_keys(values).encode(reply),
        Merge::AnyOne => {
            // The order of parts is the order of node ids; the caller's random choice is enough for a cache.
            let mut found: Vec<Value> =
                values.into_iter().filter(|value| !matches!(value, Value::Null | Value::NullArray)).collect();
            let index = (stdx::random::entropy_u64() % found.len().max(1) as u64) as usize;
            if found.is_empty() { reply.null() } else { found.swap_remove(index).encode(reply) }
        }
    }
}

/// Appends the elements of the array or map `more` to `whole`, or replaces `whole` if it is empty.
pub(crate) fn append_elements(whole: &mut Vec<u8>, more: Vec<u8>) {
    let head = |reply: &[u8]| {
        let end = reply.iter().position(|byte| *byte == b'\n')? + 1;
        Some((protocol::parse_i64(reply.get(1..end - 2)?)?, end))
    };
    match (head(whole), head(&more)) {
        (Some((count, end)), Some((added, from))) => {
            let sum = format!("{}{}\r\n", char::from(whole[0]), count + added);
            whole.splice(..end, sum.into_bytes());
            whole.extend_from_slice(&more[from..]);
        }
        _ => *whole = more,
    }
}

fn elements(value: Value) -> Vec<Value> {
    match value {
        Value::Array(items) | Value::Set(items) | Value::Push(items) => items,
        Value::Map(pairs) => pairs.into_iter().flat_map(|(key, value)| [key, value]).collect(),
        _ => Vec::new(),
    }
}

/// Merges arrays whose elements belong at `places`.
fn per_key(parts: &[Vec<u8>], places: &[Vec<usize>], reply: &mut Reply<'_>) {
    if let Some(error) = parts.iter().find(|part| part.starts_with(b"-")) {
        return reply.raw(error);
    }
    let mut sources = vec![0; places.iter().map(Vec::len).sum()];
    for (part, places) in places.iter().enumerate() {
        places.iter().for_each(|place| sources[*place] = part);
    }
    interleave(parts.iter().map(Vec::as_slice), sources.into_iter(), reply);
}

/// Writes one array that takes each next element from the encoded array which `sources` names.
pub(crate) fn interleave<'a>(
    arrays: impl Iterator<Item = &'a [u8]>,
    sources: impl Iterator<Item = usize>,
    reply: &mut Reply<'_>,
) {
    let body = |array: &'a [u8]| array.splitn(2, |byte| *byte == b'\n').nth(1).unwrap_or_default();
    let mut rests: SmallVec<&[u8], 8> = arrays.map(body).collect();
    let mut elements: SmallVec<&[u8], 16> = SmallVec::new();
    for source in sources {
        let next = |rest: &mut &'a [u8]| rest.split_off(..protocol::frame_len(rest).ok()??);
        let Some(element) = rests.get_mut(source).and_then(next) else { return reply.error(NO_REPLY) };
        elements.push(element);
    }
    reply.array(elements.len());
    elements.iter().for_each(|element| reply.raw(element));
}

/// Sums the numbers by name and returns the `most` largest pairs.
fn greatest(values: Vec<Value>, most: usize) -> Value {
    let mut sums = BTreeMap::new();
    for part in values.into_iter().map(elements) {
        for pair in part.as_chunks::<2>().0 {
            if let (Some(name), Some(number)) = (pair[0].as_bytes(), pair[1].as_integer()) {
                *sums.entry(name.to_vec()).or_insert(0) += number;
            }
        }
    }
    let mut pairs: Vec<(Vec<u8>, i64)> = sums.into_iter().collect();
    pairs.sort_by_key(|(_, sum)| std::cmp::Reverse(*sum));
    pairs.truncate(most);
    Value::Array(pairs.into_iter().flat_map(|(name, sum)| [Value::bulk(name), Value::Integer(sum)]).collect())
}

/// Merges the reports of `HOTKEYS GET`. A node that joined after START has none.
fn hot_keys(values: Vec<Value>) -> Value {
    let reports: Vec<Vec<Value>> = values.into_iter().flat_map(elements).map(elements).collect();
    let Some(first) = reports.first() else { return Value::Null };
    let all = |name: &[u8]| -> Vec<Value> {
        let fields = reports.iter().flat_map(|report| report.as_chunks::<2>().0);
        fields.filter(|field| field[0].as_bytes() == Some(name)).map(|field| field[1].clone()).collect()
    };
    let numbers = |name: &[u8]| all(name).into_iter().filter_map(|value| value.as_integer());
    let count = numbers(b"count").max().unwrap_or(0) as usize;
    let merged = first.as_chunks::<2>().0.iter().map(|field| {
        let name = field[0].as_bytes().unwrap_or_default();
        let value = match &field[1] {
            Value::Integer(_) if tracking::is_summed(name) => Value::Integer(numbers(name).sum()),
            Value::Integer(own) => Value::Integer(numbers(name).fold(*own, i64::max)),
            _ if name.starts_with(b"by-") => greatest(all(name), count),
            other => other.clone(),
        };
        (field[0].clone(), value)
    });
    Value::Array(vec![Value::Map(merged.collect())])
}

/// Every part has the same names in the same order.
fn sum_pairs(values: Vec<Value>) -> Value {
    let mut parts = values.into_iter().map(elements);
    let mut sums = parts.next().unwrap_or_default();
    for part in parts {
        for (sum, item) in sums.iter_mut().zip(part) {
            if let (Value::Integer(sum), Value::Integer(number)) = (sum, item) {
                *sum += number;
            }
        }
    }
    Value::Array(sums)
}
