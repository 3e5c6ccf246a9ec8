//! The server-specific parts of stream replies: elapsed times, and the memory layout of entries.

use super::value::Value;

/// Names whose values are times, or sizes of a radix tree.
const OWN: &[&[u8]] =
    &[b"idle", b"inactive", b"seen-time", b"active-time", b"radix-tree-keys", b"radix-tree-nodes"];

/// A released entry counts as idle since 1970; no other has been idle for this many milliseconds.
const RELEASED_IDLE_MIN: i64 = 1_000_000_000_000;

/// The reply without its server-specific parts.
pub(super) fn without_times(value: &Value) -> Value {
    match value {
        Value::Map(elements) => Value::Map(without_own(elements)),
        Value::Array(elements) => Value::Array(match &elements[..] {
            // Rows of pending entries.
            [
                id @ Value::Bulk(_),
                consumer @ Value::Bulk(_),
                Value::Integer(_),
                count @ Value::Integer(_),
            ] => {
                vec![id.clone(), consumer.clone(), count.clone()]
            }
            [id @ Value::Bulk(_), Value::Integer(_), count @ Value::Integer(_)] => {
                vec![id.clone(), count.clone()]
            }
            // Entries of XREADGROUP with CLAIM.
            [id, fields @ Value::Array(_), Value::Integer(idle), count] => {
                vec![id.clone(), fields.clone(), Value::Integer(idle / RELEASED_IDLE_MIN), count.clone()]
            }
            elements => without_own(elements),
        }),
        other => other.clone(),
    }
}

fn without_own(elements: &[Value]) -> Vec<Value> {
    let mut kept = Vec::with_capacity(elements.len());
    let mut rest = elements.iter();
    while let Some(element) = rest.next() {
        match element {
            Value::Bulk(name) if OWN.contains(&&name[..]) => {
                kept.push(element.clone());
                rest.next();
            }
            element => kept.push(without_times(element)),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_masked_and_counts_are_kept() {
        let bulk = |text: &str| Value::Bulk(text.as_bytes().to_vec());
        let row = |idle, count| {
            Value::Array(vec![bulk("1-1"), bulk("alice"), Value::Integer(idle), Value::Integer(count)])
        };
        assert_eq!(without_times(&row(5, 1)), without_times(&row(9, 1)));
        assert_ne!(without_times(&row(5, 1)), without_times(&row(5, 2)));
        let consumer = |pending, idle| {
            Value::Map(vec![bulk("pending"), Value::Integer(pending), bulk("idle"), Value::Integer(idle)])
        };
        assert_eq!(without_times(&consumer(1, 7)), without_times(&consumer(1, 8)));
        assert_ne!(without_times(&consumer(1, 7)), without_times(&consumer(2, 7)));
    }
}
