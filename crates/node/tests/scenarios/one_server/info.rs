//! INFO and MEMORY STATS.

use super::{MOMENT, ask, multi, start};
use crate::harness::Setup;

#[test]
fn every_line_has_the_keys_of_the_cluster() {
    let (mut cluster, [a, b, _]) = start(Setup::default());
    let [x, y, z] = [0, 1, 2].map(|node| cluster.key_on(node, "k"));
    cluster.check(b, &format!("MSET {x} 1 {y} 1 {z} 1"), "OK");
    cluster.check(b, &format!("COPY {z} {z} DB 9"), "(1)");
    let lines = "db0:keys=1,expires=0,avg_ttl=0,cluster_keys=3\r\n\
                 db9:keys=0,expires=0,avg_ttl=0,cluster_keys=1\r\n";
    for command in ["INFO keyspace", "INFO", "EVAL return(redis.call('info','keyspace')) 0"] {
        let info = ask(&mut cluster, a, command);
        assert!(info.contains(lines), "{command}: {info}");
    }
    cluster.nodes[2].paused = true;
    assert!(ask(&mut cluster, b, "INFO keyspace").contains(lines), "replicas stand in for a silent node");
    cluster.nodes[2].paused = false;
    assert_eq!(multi(&mut cluster, a, &["FLUSHALL", "INFO keyspace"]), "[OK \"# Keyspace\r\n\"]");
}

#[test]
fn memory_stats_measures_databases_and_scripts() {
    let (mut cluster, [a, ..]) = start(Setup::default());
    // A few keys need no expiry index.
    for number in 0..10 {
        cluster.check(a, &format!("SET {{{}}}{number} 1 EX 100", cluster.key_on(0, "k")), "OK");
    }
    cluster.check(a, "EVAL return(1) 0", "(1)");
    let stats = ask(&mut cluster, a, "MEMORY STATS");
    assert!(stats.contains("\"lua.caches\" (9)") && stats.contains("\"db.0\" [\"overhead.hash"), "{stats}");
    assert!(!stats.contains(".main\" (0)") && !stats.contains(".expires\" (0)"), "{stats}");
}

#[test]
fn avg_ttl_is_the_mean_of_the_keys_that_have_one() {
    let (mut cluster, [a, ..]) = start(Setup::default());
    let [x, y, z] = ["x", "y", "z"].map(|name| cluster.key_on(0, name));
    for (command, seconds) in [
        (format!("SET {x} 1 EX 100"), 100),
        (format!("SET {y} 1"), 100),
        (format!("SET {z} 1 EX 300"), 200),
        (format!("EXPIRE {x} 500"), 400),
        (format!("DEL {z}"), 500),
        (format!("PERSIST {x}"), 0),
    ] {
        cluster.call(a, &command);
        let info = ask(&mut cluster, a, "INFO keyspace");
        let avg_ttl = info.split(',').find_map(|field| field.strip_prefix("avg_ttl=")?.parse::<u64>().ok());
        assert_eq!(avg_ttl.map(|ms| ms.div_ceil(1_000)), Some(seconds), "{command}: {info}");
    }
}

#[test]
fn the_section_hotkeys_follows_the_tracking() {
    let (mut cluster, [a, b, _]) = start(Setup::default());
    let active = |flag| format!("hotkeys-tracking-active:{flag}\r\nhotkeys-cmd-cpu-time:0\r\n");
    for (command, lines) in
        [("START METRICS 1 CPU", active(1)), ("STOP", active(0)), ("RESET", String::new())]
    {
        cluster.check(a, &format!("HOTKEYS {command}"), "OK");
        assert_eq!(ask(&mut cluster, b, "INFO hotkeys"), format!("\"# Hotkeys\r\n{lines}\""));
    }
}

#[test]
fn pfmerge_reads_its_destination_too() {
    let (mut cluster, clients) = start(Setup::default());
    let client = clients[cluster.primary_of("{h}")];
    cluster.check(client, "PFADD {h}source a", "(1)");
    cluster.check(client, "PFMERGE {h}union {h}source", "OK");
    let info = ask(&mut cluster, client, "INFO stats");
    assert!(info.contains("keyspace_hits:1\r\nkeyspace_misses:1\r\n"), "{info}");
}

#[test]
fn lua_and_links_show_in_info_memory() {
    let (mut cluster, [a, ..]) = start(Setup::default());
    let field = |cluster: &mut crate::harness::Cluster, name: &str| -> u64 {
        cluster.run(MOMENT);
        let info = ask(cluster, a, "INFO memory");
        info.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).expect(name)
    };
    assert_eq!(field(&mut cluster, "used_memory_vm_total:"), 0);
    cluster.check(a, "EVAL return(1) 0", "(1)");
    let lua = field(&mut cluster, "used_memory_lua:");
    assert!(lua > 10_000 && field(&mut cluster, "used_memory_vm_functions:") == 0, "{lua}");
    assert_eq!(field(&mut cluster, "used_memory_scripts:"), "return(1)".len() as u64);
    assert!(ask(&mut cluster, a, "MEMORY STATS").contains(&format!("\"script.VMs\" ({lua})")));
    assert!(field(&mut cluster, "mem_cluster_links:") > 0);
}
