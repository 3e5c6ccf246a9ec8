//! What a write names but does not use. Where a refusal would break clients, the answer has a warning.

use super::ttl;
use hyper::HeaderMap;

/// Names that a warning lists.
const NAMES_MAX: usize = 8;

/// Headers that other caches and object stores keep with a value, besides those about its expiry.
const ATTRIBUTE_HEADERS: &[&str] =
    &["cache-tag", "content-disposition", "content-language", "surrogate-key", "x-stale", "x-tag", "x-tags"];

/// The names of ignored fields, parameters and headers.
#[derive(Default)]
pub(crate) struct Ignored {
    names: Vec<String>,
}

impl Ignored {
    pub(crate) fn add(&mut self, name: &str) {
        if self.names.len() < NAMES_MAX {
            self.names.push(ttl::shown(name));
        }
    }

    /// Adds the headers that are meant for the value and that the route does not take.
    pub(crate) fn add_headers(&mut self, headers: &HeaderMap, takes_ttl: bool) {
        for name in headers.keys().map(|name| name.as_str()) {
            let is_about_expiry = name.split('-').any(|word| word == "ttl" || word.starts_with("expir"));
            let is_taken = takes_ttl && name.eq_ignore_ascii_case(ttl::HEADER.name);
            if (is_about_expiry || ATTRIBUTE_HEADERS.contains(&name)) && !is_taken {
                self.add(name);
            }
        }
    }

    /// The answer's warning, which begins with the one about TTLs, if there is any.
    pub(crate) fn warning(self, of_ttls: Option<String>) -> Option<String> {
        if self.names.is_empty() {
            return of_ttls;
        }
        let own = format!("ignored: {}. This route has no use for that", self.names.join(", "));
        Some(match of_ttls {
            Some(first) => format!("{first}; {own}"),
            None => own,
        })
    }
}
