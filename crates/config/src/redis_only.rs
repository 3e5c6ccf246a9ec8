//! Directives of Redis 8.8 and Valkey 9.1 that are not in the table: each is ignored or refused.
//!
//! One is ignored only if that costs neither safety nor data, and leaves the topology as expected.

/// Accepted with any value and without effect; separated by white space.
pub(crate) const IGNORED: &str = "
    active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us active-defrag-max-scan-fields
    active-defrag-threshold-upper active-expire-effort activerehashing always-show-logo
    aof-load-corrupt-tail-max-size aof-rewrite-cpulist aof-rewrite-incremental-fsync
    aof-timestamp-enabled aof-use-rdb-preamble aof_rewrite_cpulist array-slice-size
    array-sparse-kmax array-sparse-kmin bgsave-cpulist bgsave_cpulist bio-cpulist
    bio_cpulist cluster-allow-pubsubshard-when-down cluster-allow-replica-migration
    cluster-announce-human-nodename cluster-blacklist-ttl cluster-compatibility-sample-ratio
    cluster-config-file cluster-config-save-behavior cluster-databases cluster-link-sendbuf-limit
    cluster-manual-failover-timeout cluster-migration-barrier cluster-node-timeout
    cluster-preferred-endpoint-type cluster-replica-no-failover cluster-replica-validity-factor
    cluster-require-full-coverage cluster-slave-no-failover cluster-slave-validity-factor
    cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-log-max-len
    cluster-slot-migration-write-pause-timeout cluster-slot-stats-enabled
    crash-log-enabled crash-memcheck-enabled dual-channel-replication-enabled dynamic-hz
    enable-module-command enable-protected-configs events-per-io-thread extended-redis-compatibility
    hash-max-listpack-entries hash-max-listpack-value hash-max-ziplist-entries hash-max-ziplist-value
    hash-seed hide-user-data-from-log hll-sparse-max-bytes ignore-warnings io-threads-do-reads
    jemalloc-bg-thread key-memory-histograms latency-tracking latency-tracking-info-percentiles
    lazyfree-lazy-eviction lazyfree-lazy-expire lazyfree-lazy-server-del lazyfree-lazy-user-del
    lazyfree-lazy-user-flush lfu-decay-time lfu-log-factor list-compress-depth list-max-listpack-size
    list-max-ziplist-entries list-max-ziplist-size list-max-ziplist-value locale-collate
    log-timestamp-format lookahead lua-replicate-commands
    max-new-connections-per-cycle max-new-tls-connections-per-cycle maxmemory-eviction-tenacity mptcp
    no-appendfsync-on-rewrite oom-score-adj oom-score-adj-values prefetch-batch-max-size
    proc-title-template propagation-error-behavior rdb-del-sync-files rdb-save-incremental-fsync
    rdb-version-check rdbchecksum rdma-bind rdma-completion-vector rdma-rx-size
    repl-disable-tcp-nodelay repl-diskless-load repl-diskless-sync repl-diskless-sync-delay
    repl-diskless-sync-max-replicas repl-mptcp repl-ping-replica-period repl-ping-slave-period
    replica-announce-ip replica-announce-port replica-announced replica-full-sync-buffer-limit
    replica-ignore-disk-write-errors replica-ignore-maxmemory replica-lazy-flush replica-priority
    replica-read-only replica-serve-stale-data sanitize-dump-payload server-cpulist server_cpulist
    set-max-intset-entries set-max-listpack-entries set-max-listpack-value set-proc-title shutdown-timeout
    slave-announce-ip slave-announce-port slave-ignore-maxmemory slave-lazy-flush slave-priority
    slave-read-only slave-serve-stale-data slot-migration-max-failover-repl-bytes slowlog-entry-max-argc
    slowlog-entry-max-string-len
    stream-node-max-bytes stream-node-max-entries tls-auto-reload-interval
    tls-client-cert-file tls-client-key-file tls-client-key-file-pass tls-dh-params-file
    tls-prefer-server-ciphers tls-session-cache-size tls-session-cache-timeout tls-session-caching
    vset-force-single-threaded-execution zset-max-listpack-entries zset-max-listpack-value
    zset-max-ziplist-entries zset-max-ziplist-value";

/// Directives that ask for something that this server does not do.
pub(crate) struct Unsupported {
    /// Separated by white space.
    pub(crate) names: &'static str,
    /// The values that ask for nothing, or for what the server does anyway.
    pub(crate) harmless: &'static [&'static str],
    /// What to do instead.
    pub(crate) advice: &'static str,
}

const fn row(names: &'static str, harmless: &'static [&'static str], advice: &'static str) -> Unsupported {
    Unsupported { names, harmless, advice }
}

#[rustfmt::skip]
pub(crate) const UNSUPPORTED: &[Unsupported] = &[
    row("cluster-enabled", &["no"], "form a cluster with `join`; cluster clients work without this"),
    row("sentinel", &[], "nodes fail over by themselves once they `join` a cluster"),
    row("loadmodule", &[], "remove it; modules cannot be loaded, and JSON, filters and search are built in"),
    row("include", &[], "use it in a file in Redis's format"),
    row("import-mode", &["no"], "use `hypercache import`"),
    row("shutdown-on-sigint shutdown-on-sigterm", &["default"],
        "`save` decides whether a signal saves; SHUTDOWN takes SAVE, NOSAVE, NOW and FORCE"),
    row("cluster-allow-reads-when-down", &["no"], "use `cluster-on-quorum-loss stale-reads`"),
    row("cluster-port cluster-announce-bus-port", &["0"], "nodes talk over `http-port` and `gossip-port`"),
    row("cluster-announce-tls-port cluster-announce-client-port cluster-announce-client-tls-port", &["0"],
        "use `cluster-announce-port`"),
    row("cluster-announce-client-ipv4 cluster-announce-client-ipv6", &[""], "use `cluster-announce-ip`"),
    row("bind-source-addr socket-mark-id", &["", "0"], "use the system's routing rules"),
    row("rdma-port", &["0"], "use TCP, with `port`"),
    row("unixsocketgroup", &[""], "put the socket in a directory that has this group and the setgid bit"),
    row("tls-ca-cert-dir", &[""], "put the certificates in one file, `tls-ca-cert-file`"),
    row("tls-key-file-pass", &[""], "decrypt the key with `openssl pkey`"),
    row("tls-auth-clients-user", &["off"], "let clients send AUTH"),
    row("tls-protocols", &["", "TLSv1.2 TLSv1.3", "TLSv1.3 TLSv1.2"],
        "remove it if TLS 1.2 and 1.3 are both acceptable"),
    row("tls-ciphers tls-ciphersuites", &[""],
        "remove it if ECDHE with AES-GCM or ChaCha20-Poly1305 is acceptable"),
];

/// What becomes of a directive that only Redis or Valkey has.
#[derive(PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The server behaves like that anyway.
    Satisfied,
    /// The directive with this name has no effect, which the log should say.
    Ignored(&'static str),
    /// It cannot be honoured. The text says what to do instead, and never has the value.
    Refused(String),
}

/// The verdict on `name` with `value`; `None` if it is not such a directive.
pub fn judge(name: &str, value: &str) -> Option<Verdict> {
    let find = |names: &'static str| names.split_whitespace().find(|it| it.eq_ignore_ascii_case(name));
    let is_value = |it: &str| it.eq_ignore_ascii_case(value);
    if crate::redis_names::value(name).is_some_and(is_value) {
        return Some(Verdict::Satisfied);
    }
    match UNSUPPORTED.iter().find(|row| find(row.names).is_some()) {
        Some(row) if row.harmless.iter().copied().any(is_value) => Some(Verdict::Satisfied),
        Some(row) => Some(Verdict::Refused(format!("{name} is not supported: {}", row.advice))),
        None => find(IGNORED).map(Verdict::Ignored),
    }
}

/// The line of the log for ignored directives, if there are any.
pub(crate) fn notice<'a>(names: impl IntoIterator<Item = &'a &'static str>) -> Option<String> {
    let names: Vec<&str> = names.into_iter().copied().collect();
    (!names.is_empty()).then(|| format!("these Redis directives have no effect here: {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_one_meaning() {
        let mut seen = std::collections::BTreeSet::new();
        for name in UNSUPPORTED.iter().map(|row| row.names).chain([IGNORED]).flat_map(str::split_whitespace) {
            assert!(seen.insert(name) && crate::table::find(name).is_none(), "{name}");
        }
        for (name, _) in crate::redis_names::all() {
            assert!(seen.contains(name), "{name}");
        }
    }
}
