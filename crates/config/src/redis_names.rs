//! Redis directives whose value is fixed here: CONFIG GET shows them, so that tools read the true value.
//!
//! A name belongs here only if its value is true of this server. `redis_only` judges other values.

/// Name and value, in Redis's spelling.
const FIXED: &[(&str, &str)] = &[
    // How the process runs.
    ("always-show-logo", "no"),
    ("enable-module-command", "no"),
    ("enable-protected-configs", "no"),
    // Clients see one server, whose nodes replicate to each other by themselves.
    ("cluster-enabled", "no"),
    // Size limits of the compact encodings, as OBJECT ENCODING shows them.
    ("hash-max-listpack-entries", "512"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "512"),
    ("hash-max-ziplist-value", "64"),
    ("hll-sparse-max-bytes", "3000"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("set-max-intset-entries", "512"),
    ("set-max-listpack-entries", "128"),
    ("set-max-listpack-value", "64"),
    ("stream-node-max-entries", "100"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
    // Large values are freed by a thread of their own; how the frequency of use is counted.
    ("lazyfree-lazy-eviction", "yes"),
    ("lazyfree-lazy-expire", "yes"),
    ("lazyfree-lazy-server-del", "yes"),
    ("lazyfree-lazy-user-del", "yes"),
    ("lazyfree-lazy-user-flush", "yes"),
    ("lfu-decay-time", "1"),
    ("lfu-log-factor", "10"),
    // What is measured.
    ("latency-tracking", "yes"),
    ("latency-tracking-info-percentiles", "50 99 99.9"),
    // What is on disk has checksums.
    ("rdbchecksum", "yes"),
];

/// All of them, by name.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    FIXED.iter().copied()
}

/// The value of one, whatever the case of its name.
pub fn value(name: &str) -> Option<&'static str> {
    all().find(|(fixed, _)| fixed.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DIRECTIVES;

    #[test]
    fn no_directive_has_such_a_name() {
        let mut names: Vec<&str> =
            all().map(|(name, _)| name).chain(DIRECTIVES.iter().map(|directive| directive.name)).collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "{names:?}");
        assert_eq!(value("Cluster-Enabled"), Some("no"));
    }
}
