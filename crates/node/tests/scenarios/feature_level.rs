//! Commands that an older member would not understand are refused until the feature level rises.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use cluster::{FeatureLevel, MapCommand};
use std::time::Duration;

fn raise(cluster: &mut Cluster, level: FeatureLevel) {
    let members = cluster.control.map.incarnations();
    cluster.commit(&MapCommand::RaiseFeatureLevel { level, members });
    cluster.run(Duration::from_millis(20));
}

#[test]
fn a_new_command_is_refused_on_every_path_until_all_nodes_know_it() {
    let mut cluster = Cluster::settled(Setup { is_mixed: true, ..Setup::default() });
    raise(&mut cluster, FeatureLevel::OPERATIONS);
    let (client, here, there) = (cluster.connect(0), cluster.key_on(0, "a"), cluster.key_on(1, "b"));
    let lines = [
        format!("INCREX {here}"),
        format!("INCREX {there}"),
        format!("MSETEX 2 {here} 1 {there} 1"),
        format!("EVAL return(redis.call('INCREX',KEYS[1])) 1 {here}"),
        format!("EVAL return(redis.call('INCREX',KEYS[2])) 2 {here} {there}"),
    ];
    for line in &lines {
        let reply = text(&cluster.call(client, line));
        assert!(reply.starts_with("-TRYAGAIN This command or option"), "{line}: {reply}");
    }
    for line in ["MULTI", &format!("INCR {here}"), &lines[1]] {
        cluster.call(client, line);
    }
    assert!(text(&cluster.call(client, "EXEC")).starts_with("-EXECABORT"));
    cluster.check(client, &format!("EXISTS {here} {there}"), "(0)");
    raise(&mut cluster, FeatureLevel::LATEST);
    for line in &lines {
        assert!(!cluster.call(client, line).is_error(), "{line}");
    }
    cluster.check(client, &format!("MGET {here} {there}"), "[\"2\" \"2\"]");
}

#[test]
fn a_pattern_of_a_selector_may_end_in_a_parenthesis_once_all_nodes_read_it() {
    let mut cluster = Cluster::settled(Setup { is_mixed: true, ..Setup::default() });
    raise(&mut cluster, FeatureLevel::OPERATIONS);
    let (client, other, line) = (cluster.connect(0), cluster.connect(1), "ACL SETUSER u (+get ~f(*))");
    assert!(text(&cluster.call(client, line)).starts_with("-TRYAGAIN This command or option"));
    raise(&mut cluster, FeatureLevel::LATEST);
    cluster.check(client, line, "OK");
    cluster.run(Duration::from_millis(100));
    cluster.check(other, "ACL DRYRUN u GET f(1)", "OK");
    assert_ne!(text(&cluster.call(other, "ACL DRYRUN u GET f(1")), "OK");
}
