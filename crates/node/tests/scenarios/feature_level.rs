//! Commands that an older member would not understand are refused until the feature level rises.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use cluster::{FeatureLevel, MapCommand};
use std::time::Duration;

const NOT_UPGRADED: &str =
    "-ERR this kind of index, FT.ALTER and aliases need all nodes upgraded, and the upgrade finalized";

fn raise(cluster: &mut Cluster, level: FeatureLevel) {
    let members = cluster.control.map.incarnations();
    cluster.commit(&MapCommand::RaiseFeatureLevel { level, members });
    cluster.run(Duration::from_millis(20));
}

#[test]
fn a_pattern_of_a_selector_may_end_in_a_parenthesis_once_all_nodes_read_it() {
    let mut cluster = Cluster::settled(Setup { is_upgrading: true, ..Setup::default() });
    let (client, other, line) = (cluster.connect(0), cluster.connect(1), "ACL SETUSER u (+get ~f(*))");
    assert!(text(&cluster.call(client, line)).starts_with("-TRYAGAIN This command or option"));
    raise(&mut cluster, FeatureLevel::LATEST);
    cluster.check(client, line, "OK");
    cluster.run(Duration::from_millis(100));
    cluster.check(other, "ACL DRYRUN u GET f(1)", "OK");
    assert_ne!(text(&cluster.call(other, "ACL DRYRUN u GET f(1")), "OK");
}

#[test]
fn a_user_may_name_a_new_command_once_no_node_can_be_rolled_back() {
    let mut cluster = Cluster::settled(Setup { is_upgrading: true, ..Setup::default() });
    raise(&mut cluster, FeatureLevel::V0_2);
    let client = cluster.connect(0);
    let lines = ["+@all -RESYNC", "+placement|list", "(+ft.alter ~a)", "(~a +ft.hybrid)"]
        .map(|it| format!("ACL SETUSER u {it}"));
    for line in &lines {
        assert!(text(&cluster.call(client, line)).starts_with("-TRYAGAIN This command or option"), "{line}");
    }
    cluster.check(client, "ACL SETUSER u +@search +ft.search ~placement", "OK");
    raise(&mut cluster, FeatureLevel::LATEST);
    lines.iter().for_each(|line| cluster.check(client, line, "OK"));
}

#[test]
fn the_commands_of_the_previous_release_work_during_an_upgrade_from_it() {
    let mut cluster = Cluster::settled(Setup { is_upgrading: true, ..Setup::default() });
    raise(&mut cluster, FeatureLevel::V0_2);
    let client = cluster.connect(0);
    for (command, expected) in [
        ("FT.CREATE i SCHEMA n NUMERIC", "OK"),
        ("HSET k n 1", "(1)"),
        ("FT.SEARCH i * NOCONTENT", r#"[(1) "k"]"#),
        ("FT.CREATE j SCHEMA p GEO", NOT_UPGRADED),
        ("FT.ALIASADD a i", NOT_UPGRADED),
        ("REPLAY k PART x", "-ERR the effects are damaged, or not those of this key"),
        ("REPLICAOF NO ONE", "OK"),
    ] {
        cluster.check(client, command, expected);
    }
}
