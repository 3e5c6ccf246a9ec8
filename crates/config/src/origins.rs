//! The value of `http-cors-origins`: web origins, in the form in which browsers send them (RFC 6454).

use crate::value::{Refusal, Value};
use std::net::Ipv6Addr;

/// The directive.
pub(crate) const NAME: &str = "http-cors-origins";

/// Parses origins that are separated by blanks or commas.
pub(crate) fn parse(text: &str) -> Result<Value, Refusal> {
    let words = text.split(|it: char| it == ',' || it.is_whitespace()).filter(|word| !word.is_empty());
    let origins = words.map(|word| {
        canonical(&word.to_ascii_lowercase()).ok_or_else(|| {
            Refusal::same(format!(
                "expects origins such as https://app.example.com:8443, without a path or *, got {word:?}"
            ))
        })
    });
    Ok(Value::Name(origins.collect::<Result<Vec<_>, _>>()?.join(" ")))
}

/// An origin without a trailing slash or the scheme's default port.
fn canonical(origin: &str) -> Option<String> {
    let (scheme, authority) = origin.strip_suffix('/').unwrap_or(origin).split_once("://")?;
    let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse::<u16>().ok()?)),
        None => (authority, None),
    };
    let is_name = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._+".contains(&byte))
    };
    let host = match host.strip_prefix('[') {
        Some(address) => format!("[{}]", address.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?),
        None => is_name(host).then(|| host.to_owned())?,
    };
    is_name(scheme).then(|| match (scheme, port) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_get_the_form_that_browsers_send() {
        let parsed = parse("HTTPS://App.example:443/, http://localhost:3000 http://[0::1]").expect("origins");
        assert_eq!(parsed.to_string(), "https://app.example http://localhost:3000 http://[::1]");
        for wrong in ["*", "null", "app.example", "https://*.example", "https://a/b", "http://a:x", "http://"]
        {
            assert!(parse(wrong).expect_err(wrong).plain.contains(wrong));
        }
    }
}
