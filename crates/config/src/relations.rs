//! Values that are valid alone but conflict: checked at start, by `config check`, and before CONFIG SET.

use crate::acl_file::read_users;
use crate::s3;
use commands::acl::described;
use std::net::IpAddr;

use super::source::{Mistake, Place, Settings};
use super::table::{DIRECTIVES, index_of};
use super::value::Value;

const EXPECT: usize = index_of("bootstrap-expect");
const JOIN: usize = index_of("join");
const SECRET: usize = index_of("cluster-secret");
const SECRET_ALSO: usize = index_of("cluster-secret-also");
const SECRET_OPTIONAL: usize = index_of("cluster-secret-optional");
const TLS_CLUSTER: usize = index_of("tls-cluster");

fn site(settings: &Settings, report: &mut impl FnMut(&[usize], String)) {
    let source = const { index_of("replicaof") };
    let address = settings.value(source).to_string();
    let (host, port) = address.split_once(' ').unwrap_or_default();
    if !address.is_empty()
        && commands::server::standby::parse_source(host.as_bytes(), port.as_bytes()).is_err()
    {
        report(&[source], format!("replicaof expects HOST PORT, got {address:?}"));
    }
}

fn backups(settings: &Settings, report: &mut impl FnMut(&[usize], String)) {
    let indices @ [schedule, location] = const { [index_of("backup-schedule"), index_of("backup-location")] };
    let [times, place] = indices.map(|index| settings.value(index).to_string());
    let (access, is_s3) = (s3::Access::of(settings), place.starts_with(s3::SCHEME));
    // These are checked without a schedule too: CONFIG SET can add one, but only a restart can correct them.
    if is_s3 && let Err(why) = s3::split_url(&place) {
        report(&[location], format!("backup-location {why}"));
    }
    if let Err(why) = access.endpoint_url() {
        report(&[const { index_of("backup-s3-endpoint") }], format!("backup-s3-endpoint {why}"));
    }
    if times.is_empty() {
        return;
    }
    if let Err(why) = crate::schedule::next(&times, 0) {
        report(&[schedule], format!("backup-schedule {times:?} is not a valid cron schedule: {why}"));
    }
    if !is_s3 && !place.starts_with('/') {
        let text = "backup-schedule needs backup-location: an absolute path, or s3://BUCKET/PREFIX";
        report(&[location, schedule], text.to_owned());
    }
    if is_s3 && matches!(&access.credentials, s3::Credentials::Keys(keys) if !keys.are_usable()) {
        let text = "S3 needs backup-s3-access-key and backup-s3-secret-key, without spaces, or a role in backup-s3-credentials";
        report(&[location], text.to_owned());
    }
    if is_s3 && access.region.is_empty() {
        report(&[const { index_of("backup-s3-region") }], "S3 needs backup-s3-region".to_owned());
    }
}

/// Every contradiction between the values of `settings`.
pub(super) fn contradictions(settings: &Settings) -> Vec<Mistake> {
    let mut mistakes = Vec::new();
    let mut report = |indices: &[usize], text: String| {
        // Blame the first value that was set explicitly; a default only if all are defaults.
        let written =
            indices.iter().map(|index| settings.place(*index)).find(|place| **place != Place::Default);
        mistakes.push(Mistake { place: written.cloned().unwrap_or(Place::Default), text });
    };
    numbers(settings, &mut report);
    ports(settings, &mut report);
    tls(settings, &mut report);
    site(settings, &mut report);
    backups(settings, &mut report);
    if settings.value(TLS_CLUSTER) == &Value::Bool(true) && settings.secret(SECRET).is_empty() {
        let text = "tls-cluster needs cluster-secret, with which nodes authenticate each other";
        report(&[TLS_CLUSTER, SECRET], text.to_owned());
    }
    if !settings.secret(SECRET_ALSO).is_empty() && settings.secret(SECRET).is_empty() {
        report(&[SECRET_ALSO], "cluster-secret-also needs cluster-secret".to_owned());
    }
    if settings.value(SECRET_OPTIONAL) == &Value::Bool(true) {
        if settings.secret(SECRET).is_empty() {
            report(&[SECRET_OPTIONAL], "cluster-secret-optional needs cluster-secret".to_owned());
        } else if !settings.secret(SECRET_ALSO).is_empty() {
            let text = "cluster-secret-optional and cluster-secret-also are both set: use only one";
            report(&[SECRET_OPTIONAL], text.to_owned());
        }
    }
    if settings.number(EXPECT) > 1 && !joins(settings) {
        report(
            &[EXPECT, JOIN],
            "bootstrap-expect needs join, through which the nodes find each other".to_owned(),
        );
    }
    if let Err(text) = crate::dialect::of(settings) {
        report(&[crate::dialect::RENAME], text);
    }
    if let Err(text) = crate::stores::of(settings) {
        report(&[crate::stores::STORE], text);
    }
    exposure(settings, &mut report);
    mistakes
}

/// Every line of `user` that describes none, and an `aclfile` that cannot be used.
pub(super) fn wrong_users(settings: &Settings) -> Vec<Mistake> {
    const USER: usize = index_of("user");
    const FILE: usize = index_of("aclfile");
    let mut mistakes = Vec::new();
    for line in settings.secret(USER).expose().lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, rules) = line.split_once(' ').unwrap_or((line, ""));
        if let Err(error) = described(name.as_bytes(), rules.as_bytes(), false) {
            mistakes.push(Mistake {
                place: settings.place(USER).clone(),
                text: format!("the rules of user {name} have a mistake at {error}"),
            });
        }
    }
    if let Value::Path(path) = settings.value(FILE)
        && !path.as_os_str().is_empty()
        && let Err(error) = read_users(path, false)
    {
        mistakes.push(Mistake { place: settings.place(FILE).clone(), text: error.to_string() });
    }
    mistakes
}

type Report<'a> = &'a mut dyn FnMut(&[usize], String);

fn numbers(settings: &Settings, report: Report<'_>) {
    let number = |index| settings.number(index);
    let partitions = const { index_of("partitions") };
    if number(partitions).count_ones() != 1 {
        let near = number(partitions).cast_unsigned().next_power_of_two();
        report(
            &[partitions],
            format!("partitions must be a power of two, such as {near}, not {}", number(partitions)),
        );
    }
    let mode = const { index_of("unixsocketperm") };
    if number(mode).to_string().contains(['8', '9']) {
        report(&[mode], format!("unixsocketperm must be octal, such as 770, not {}", number(mode)));
    }
    let mut at_most = |small: usize, factor: i64, large: usize, strictly: bool| {
        let (left, right) = (number(small) * factor, number(large));
        if left < right || (left == right && !strictly) {
            return;
        }
        let (small_name, large_name) = (DIRECTIVES[small].name, DIRECTIVES[large].name);
        let times = if factor == 1 { String::new() } else { format!("{factor} x ") };
        let relation = if strictly { "less than" } else { "at most" };
        let text =
            format!("{times}{small_name} ({}) must be {relation} {large_name} ({right})", number(small));
        report(&[small, large], text);
    };
    at_most(const { index_of("raft-election-min-ms") }, 1, const { index_of("raft-election-max-ms") }, true);
    at_most(const { index_of("raft-heartbeat-ms") }, 2, const { index_of("raft-election-min-ms") }, true);
    at_most(const { index_of("lease-renew-ms") }, 3, const { index_of("lease-ms") }, false);
    at_most(
        const { index_of("gossip-probe-timeout-ms") },
        2,
        const { index_of("gossip-probe-interval-ms") },
        true,
    );
    at_most(
        const { index_of("gossip-probe-interval-ms") },
        1,
        const { index_of("gossip-suspicion-ms") },
        false,
    );
}

fn ports(settings: &Settings, report: Report<'_>) {
    const SHARD: usize = index_of("shard-port");
    const PORTS: [usize; 6] = [
        index_of("port"),
        index_of("tls-port"),
        index_of("http-port"),
        index_of("https-port"),
        index_of("gossip-port"),
        SHARD,
    ];
    const SOCKET: usize = index_of("unixsocket");
    let has_no_tcp =
        settings.path(SOCKET).is_some() && PORTS[..2].iter().all(|port| settings.number(*port) == 0);
    // Other nodes name a member's port to their clients.
    for (index, is_set) in
        [(EXPECT, settings.number(EXPECT) > 0), (JOIN, joins(settings)), (SHARD, settings.number(SHARD) >= 0)]
    {
        if has_no_tcp && is_set {
            let name = DIRECTIVES[index].name;
            report(&[index, SOCKET], format!("{name} needs port or tls-port beside unixsocket"));
        }
    }
    for (position, first) in PORTS.iter().enumerate() {
        for second in &PORTS[position + 1..] {
            let port = settings.number(*first);
            let is_fixed = !settings.may_choose_port(*first) && !settings.may_choose_port(*second);
            if is_fixed && port != 0 && port == settings.number(*second) {
                let (first_name, second_name) = (DIRECTIVES[*first].name, DIRECTIVES[*second].name);
                report(&[*second, *first], format!("{second_name} and {first_name} are both {port}"));
            }
        }
    }
}

/// TLS without the files that it takes.
fn tls(settings: &Settings, report: Report<'_>) {
    const PORTS: [usize; 2] = [index_of("tls-port"), index_of("https-port")];
    const FILES: [usize; 2] = [index_of("tls-cert-file"), index_of("tls-key-file")];
    const AUTHORITIES: usize = index_of("tls-ca-cert-file");
    const CLIENTS: usize = index_of("tls-auth-clients");
    let Some(port) = PORTS.into_iter().find(|port| settings.number(*port) != 0) else { return };
    let port_name = DIRECTIVES[port].name;
    let is_missing =
        |file: usize| matches!(settings.value(file), Value::Path(path) if path.as_os_str().is_empty());
    for file in FILES.into_iter().filter(|file| is_missing(*file)) {
        report(&[port, file], format!("{port_name} needs {}", DIRECTIVES[file].name));
    }
    if settings.value(CLIENTS) != &Value::Word("no") && is_missing(AUTHORITIES) {
        let text = format!(
            "{port_name} needs tls-ca-cert-file to verify client certificates; with tls-auth-clients no they \
             need none"
        );
        report(&[CLIENTS, port], text);
    }
}

fn joins(settings: &Settings) -> bool {
    matches!(settings.value(JOIN), Value::HostPorts(seeds) if !seeds.is_empty())
}

/// Whether `address` can be reached from other machines.
pub(super) fn is_exposed(address: IpAddr) -> bool {
    !address.is_loopback()
}

fn exposure(settings: &Settings, report: Report<'_>) {
    const BIND: usize = index_of("bind");

    const PASSWORD: usize = index_of("requirepass");
    const ADVERTISE: usize = index_of("advertise-address");
    const USER: usize = index_of("user");
    const FILE: usize = index_of("aclfile");
    let has_file = matches!(settings.value(FILE), Value::Path(path) if !path.as_os_str().is_empty());
    if has_file && !settings.secret(USER).is_empty() {
        report(&[USER, FILE], "user and aclfile are both set: use only one".to_owned());
    }
    if let Value::Address(Some(address)) = settings.value(ADVERTISE)
        && address.is_unspecified()
    {
        report(
            &[ADVERTISE],
            format!("advertise-address {address} is not an address that others could connect to"),
        );
    }
    let bind = settings.value(BIND);
    let allowed = settings.value(const { index_of("allow-insecure-bind") }) == &Value::Bool(true);
    let joins_openly = joins(settings) && settings.secret(SECRET).is_empty();
    if allowed {
        return;
    }
    if !crate::bind::addresses(bind).iter().any(|address| is_exposed(address.ip)) {
        // CONFIG SET must do the same at every node of a running cluster, whether or not it has `join`.
        if joins_openly
            && !settings.secret(PASSWORD).is_empty()
            && *settings.place(PASSWORD) != Place::Command
        {
            let text = "join and requirepass are set but cluster-secret is empty: a member reads everything without a \
                        password, so set cluster-secret, or allow-insecure-bind yes";
            report(&[JOIN, PASSWORD], text.to_owned());
        }
        return;
    }
    // Whether the default user that these make wants a password is seen when the server starts.
    let has_users = !settings.secret(USER).is_empty() || has_file;
    if settings.secret(PASSWORD).is_empty() && !has_users {
        let text = format!(
            "bind {bind} is open to other machines but requirepass is empty: set requirepass, or allow-insecure-bind yes"
        );
        report(&[BIND, PASSWORD], text);
    }
    if joins_openly {
        let text = format!(
            "bind {bind} is open to other machines and join is set but cluster-secret is empty: set cluster-secret, \
             or allow-insecure-bind yes"
        );
        report(&[JOIN, BIND], text);
    }
}
