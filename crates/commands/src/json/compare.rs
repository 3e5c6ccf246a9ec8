//! Equality and order of JSON values.

use super::path::Work;
use crate::error::Outcome;
use std::cmp::Ordering;
use store::json::Json;

/// Whether 1 equals 1.0.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbers {
    /// It does: in filters.
    ByValue,
    /// It does not: in JSON.ARRINDEX.
    ByType,
}

pub(super) fn as_float(value: Json<'_>) -> Option<f64> {
    if let Json::Float(number) = value { Some(number) } else { as_integer(value).map(|number| number as f64) }
}

fn as_integer(value: Json<'_>) -> Option<i128> {
    match value {
        Json::Integer(number) => Some(number.into()),
        Json::Unsigned(number) => Some(number.into()),
        _ => None,
    }
}

/// The order of two scalars of one type.
pub(super) fn order(left: Json<'_>, right: Json<'_>, work: &mut Work) -> Outcome<Option<Ordering>> {
    work.spend(1)?;
    Ok(match (left, right) {
        (Json::Null, Json::Null) => Some(Ordering::Equal),
        (Json::Bool(left), Json::Bool(right)) => Some(left.cmp(&right)),
        (Json::String(left), Json::String(right)) => {
            work.spend_on_bytes(left.len().min(right.len()))?;
            Some(left.cmp(right))
        }
        _ => match as_integer(left).zip(as_integer(right)) {
            Some((left, right)) => Some(left.cmp(&right)),
            None => as_float(left).zip(as_float(right)).and_then(|(left, right)| left.partial_cmp(&right)),
        },
    })
}

/// Deep equality; the order of members does not count.
pub(super) fn equal(left: Json<'_>, right: Json<'_>, numbers: Numbers, work: &mut Work) -> Outcome<bool> {
    let ((Json::Array(ours), Json::Array(theirs)) | (Json::Object(ours), Json::Object(theirs))) =
        (left, right)
    else {
        let is_alike =
            numbers == Numbers::ByValue || as_integer(left).is_some() == as_integer(right).is_some();
        return Ok(order(left, right, work)? == Some(Ordering::Equal) && is_alike);
    };
    work.spend_on_bytes(ours.scanned_bytes() + theirs.scanned_bytes())?;
    if ours.len() != theirs.len() {
        return Ok(false);
    }
    for ((name, value), (other_name, mut other)) in ours.iter().zip(theirs.iter()) {
        work.spend_on_bytes(name.len())?;
        if name != other_name {
            let Some((_, elsewhere)) = work.member(theirs, name)? else { return Ok(false) };
            other = elsewhere;
        }
        if !equal(value, other, numbers, work)? {
            return Ok(false);
        }
    }
    Ok(true)
}
