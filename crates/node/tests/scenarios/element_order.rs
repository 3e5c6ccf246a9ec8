//! Elements come in Redis's order, whichever nodes a command runs on.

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
