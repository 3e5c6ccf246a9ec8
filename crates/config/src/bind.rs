//! The value of `bind`: one address or several, some of them optional.

use crate::is_local_address;
use crate::value::{Refusal, Value, address, joined};
use std::fmt;
use std::net::IpAddr;

/// Most addresses, as in Redis.
const ADDRESSES_MAX: usize = 16;

/// An address to listen on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BindAddress {
    /// The address.
    pub ip: IpAddr,
    /// Whether it is skipped if this machine does not have it; written with a leading `-`.
    pub is_optional: bool,
}

impl fmt::Display for BindAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_optional { "-" } else { "" }, self.ip)
    }
}

fn list(text: &str) -> Result<Vec<BindAddress>, Refusal> {
    let mut all: Vec<BindAddress> = Vec::new();
    for word in text.split([' ', '\t', ',']).filter(|word| !word.is_empty()) {
        let optional = word.strip_prefix('-');
        all.push(BindAddress { ip: address(optional.unwrap_or(word))?, is_optional: optional.is_some() });
    }
    Ok(all)
}

/// A list is kept as text, because a new variant of the public [`Value`] would break programs that match it.
pub(crate) fn parse(text: &str) -> Result<Value, Refusal> {
    let all = list(text)?;
    match all[..] {
        [BindAddress { ip, is_optional: false }] => Ok(Value::Address(Some(ip))),
        _ if (1..=ADDRESSES_MAX).contains(&all.len()) => Ok(Value::Name(joined(&all))),
        _ => Err(Refusal::same(format!("expects 1 to {ADDRESSES_MAX} IP addresses, got {}", all.len()))),
    }
}

/// The addresses of `value`, at least one and each once. The first is the one for HTTP and gossip.
pub(crate) fn addresses(value: &Value) -> Vec<BindAddress> {
    let mut all = list(&value.to_string()).expect("it was parsed before");
    let has_required = all.iter().any(|it| !it.is_optional);
    all.sort_by_cached_key(|it| {
        let may_be_missing = it.is_optional && (has_required || !is_local_address(it.ip));
        (may_be_missing, it.ip.is_loopback(), it.ip.is_ipv6())
    });
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|it| seen.insert(it.ip));
    all
}
