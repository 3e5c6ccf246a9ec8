//! Settings that are valid, but probably not what the operator wants.

use crate::table::index_of;
use crate::{Config, DIRECTIVES, Place, Settings, Value, advertise, redis_only};

/// A shorter cluster secret can be guessed offline from one captured datagram.
const SECRET_BYTES_MIN: usize = 16;

/// The warnings about how `settings` were written.
pub(super) fn of_sources(settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::from_iter(redis_only::notice(&settings.notes.ignored));
    for (index, directive) in DIRECTIVES.iter().enumerate() {
        let value = settings.value(index);
        let place = settings.place(index);
        if matches!(value, Value::Secret(_) | Value::Path(_)) && has_variable(&value.to_string()) {
            warnings.push(format!(
                "{place}: {} seems to name a variable, but nothing is substituted and it is used as written: \
                 put the value in the environment variable {}",
                directive.name,
                directive.environment()
            ));
        }
    }
    let is_omitted = |index| settings.notes.is_redis_file && *settings.place(index) == Place::Default;
    if is_omitted(const { index_of("bind") }) {
        warnings.push("without bind, this node listens only on 127.0.0.1, unlike Redis".to_owned());
    }
    warnings
}

/// Whether `text` has `${NAME}` or `$(NAME)`, or a word or path component `$NAME`.
fn has_variable(text: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_uppercase())
            && name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
    };
    let encloses =
        |open: &str, close: char| text.split_once(open).is_some_and(|(_, rest)| rest.contains(close));
    encloses("${", '}')
        || encloses("$(", ')')
        || text.split([' ', '\n', '>', '/']).any(|word| word.strip_prefix('$').is_some_and(is_name))
}

/// The warnings for `config`.
pub(super) fn all(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    if !config.bind.is_loopback() && config.cluster_secret.is_empty() {
        let consequence = match config.allow_insecure_bind {
            true => format!("anyone who reaches port {} may join", config.gossip_port),
            false => "no other node can join until it is set".to_owned(),
        };
        warnings.push(format!(
            "bind {} is open to other machines and cluster-secret is empty: {consequence}",
            config.bind
        ));
    }
    if config.directives.cluster_secret_optional() {
        warnings.push(format!(
            "cluster-secret-optional is on: anyone who reaches port {} may join. Turn it off once all nodes have the secret",
            config.gossip_port
        ));
    }
    if config.directives.has_unexpected_plaintext() {
        warnings.push("port is 0, but http-port takes commands in plain text: set http-plaintext to no, or to yes if that is intended".to_owned());
    }
    let also = config.directives.cluster_secret_also();
    for (name, secret) in [("cluster-secret", &config.cluster_secret), ("cluster-secret-also", &also)] {
        if (1..SECRET_BYTES_MIN).contains(&secret.expose().len()) {
            warnings.push(format!(
                "{name} is short (fewer than {SECRET_BYTES_MIN} bytes) and may be guessed: use one from `openssl rand -hex 32`"
            ));
        }
    }
    if config.advertise_address.is_none()
        && config.directives.advertised_name().is_none()
        && config.bind.is_unspecified()
    {
        let count = advertise::candidates(config.bind).len();
        let address = config.advertised_address();
        if count > 1 || (count == 0 && !config.join.is_empty()) {
            warnings.push(format!(
                "this machine has no default route and {count} addresses beside loopback: other nodes are told {address}. \
                 If they cannot reach that, set advertise-address"
            ));
        }
    }
    warnings
}

impl Config {
    /// A warning if nothing keeps this node below the memory limit of its container.
    pub fn memory_warning(&self, container_bytes: u64) -> Option<String> {
        let is_bounded = self.is_witness() || (1..container_bytes).contains(&self.directives.maxmemory());
        (!is_bounded).then(|| format!(
            "this process is killed above {} MB, and maxmemory does not keep it below that: set maxmemory 75%",
            container_bytes >> 20
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_needs_a_lower_maxmemory() {
        let with =
            |maxmemory| Config::with(&[("maxmemory", maxmemory)]).expect("valid").memory_warning(1 << 30);
        for maxmemory in ["0", "2gb"] {
            assert!(with(maxmemory).is_some_and(|warning| warning.contains("killed above 1024 MB")));
        }
        assert_eq!(with("700mb"), None);
    }

    #[test]
    fn a_short_secret_gets_a_warning() {
        let with = |bind, secret| {
            let flags = [("bind", bind), ("requirepass", "x"), ("cluster-secret", secret)];
            all(&Config::with(&flags).expect("valid")).join("\n")
        };
        assert!(with("10.0.0.1", "hush").contains("may be guessed"));
        assert_eq!(with("10.0.0.1", "0123456789abcdef"), "");
        assert!(with("127.0.0.1", "hush").contains("may be guessed"));
    }
}
