//! Elements come in Redis's order, whichever nodes a command runs on.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};

#[test]
fn a_script_sorts_a_set_even_by_a_constant() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for node in 0..2 {
        let (set, list) = (cluster.key_on(node, "set"), cluster.key_on(node, "list"));
        cluster.check(client, &format!("SADD {set} c a b"), "(3)");
        cluster.check(client, &format!("RPUSH {list} c a b"), "(3)");
        cluster.check(client, &format!("SORT {set} BY x"), r#"["c" "a" "b"]"#);
        for (call, expected) in [
            (format!("SORT {set} BY x"), r#"["a" "b" "c"]"#),
            (format!("SORT_RO {set} BY x DESC LIMIT 0 2"), r#"["c" "b"]"#),
            (format!("SORT {set} BY x GET # GET w* LIMIT 0 1"), r#"["a" nil]"#),
            (format!("SORT {list} BY x"), r#"["c" "a" "b"]"#),
        ] {
            cluster.check(client, &format!("EVAL return(redis.call(unpack(ARGV))) 0 {call}"), expected);
        }
    }
}

#[test]
fn a_copy_of_a_stream_keeps_the_order_of_deliveries_and_idempotent_ids() {
    const MS: u64 = 9_000_000_000_000;
    let mut cluster = Cluster::settled(Setup::default());
    let (client, source) = (cluster.connect(0), cluster.key_on(0, "source"));
    let [near, far, renamed, restored] = [(0, "near"), (1, "far"), (2, "renamed"), (1, "restored")]
        .map(|(node, name)| cluster.key_on(node, name));
    for line in [
        "XADD $ #-1 f v",
        "XADD $ #-2 f v",
        "XADD $ #-3 f v",
        "XGROUP CREATE $ g #-3",
        "XCLAIM $ g b 0 #-3 #-1 TIME 5 FORCE",
        "XCLAIM $ g a 0 #-2 TIME 5 FORCE",
        "XCFGSET $ IDMP-MAXSIZE 2",
        "XIDMPRECORD $ p first #-2",
        "XIDMPRECORD $ p second #-1",
        &format!("COPY $ {near}"),
        &format!("COPY $ {far}"),
        &format!("EVAL redis.call('RESTORE',KEYS[2],0,redis.call('DUMP',KEYS[1])) 2 $ {restored}"),
        &format!("RENAME $ {renamed}"),
    ] {
        let line = line.replace('$', &source).replace('#', &MS.to_string());
        assert!(!cluster.call(client, &line).is_error(), "{line}");
    }
    // Redis's dump lacks the order of deliveries.
    for (key, order) in [(near, "312"), (far, "312"), (renamed, "312"), (restored, "123")] {
        let claimed = text(&cluster.call(client, &format!("XREADGROUP GROUP g c CLAIM 1 STREAMS {key} >")));
        let claimed: String = claimed.split(&format!("{MS}-")).skip(1).map(|rest| &rest[..1]).collect();
        assert_eq!(claimed, order, "{key}");
        cluster.check(client, &format!("XADD {key} IDMP p third * f v"), &format!("\"{MS}-4\""));
        cluster.check(client, &format!("XADD {key} IDMP p second * f v"), &format!("\"{MS}-1\""));
    }
}
