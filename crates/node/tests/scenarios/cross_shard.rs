//! Commands whose keys have different primaries answer as if there were one server.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};

/// Keys of three primaries, by what comes before them.
fn keys(cluster: &Cluster) -> [String; 3] {
    [0, 1, 2].map(|node| cluster.key_on(node, "key"))
}

fn check_all(cluster: &mut Cluster, client: ClientId, keys: &[String; 3], lines: &[(&str, &str)]) {
    let with_keys = |line: &str| {
        let [a, b, c] = keys;
        line.replace("$a", a).replace("$b", b).replace("$c", c)
    };
    for (command, expected) in lines {
        cluster.check(client, &with_keys(command), &with_keys(expected));
    }
}

/// The same through one node after the other, in clusters whose keys are in different places.
fn through_every_node(lines: &[(&str, &str)]) {
    for seed in 0..4 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let keys = keys(&cluster);
        for node in 0..3 {
            let client = cluster.connect(node);
            check_all(&mut cluster, client, &keys, lines);
        }
    }
}

#[test]
fn later_pipelined_commands_see_the_change() {
    for seed in 0..4 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let [a, b, c] = keys(&cluster);
        for node in 0..3 {
            let client = cluster.connect(node);
            let script = [
                (format!("SADD {a} 1 2"), "(2)"),
                (format!("SUNIONSTORE {b} {a}"), "(2)"),
                (format!("SDIFFSTORE {c} {b} none"), "(2)"),
                (format!("SMOVE {c} {a} 1"), "(1)"),
                (format!("SCARD {c}"), "(1)"),
                (format!("RENAME {c} {b}"), "OK"),
                (format!("SMEMBERS {b}"), "[\"2\"]"),
                (format!("DEL {a} {b} {c}"), "(2)"),
            ];
            script.iter().for_each(|(command, _)| cluster.send(client, command));
            for (command, expected) in &script {
                assert_eq!(text(&cluster.wait(client)), *expected, "seed {seed}: {command}");
            }
        }
    }
}

#[test]
fn the_destination_is_not_checked_if_the_source_is_empty() {
    let mut cluster = Cluster::settled(Setup::default());
    let keys = keys(&cluster);
    let wrong = "-WRONGTYPE Operation against a key holding the wrong kind of value";
    for node in 0..3 {
        let client = cluster.connect(node);
        let lines = [
            ("SET $a string", "OK"),
            ("SMOVE $b $a x", "(0)"),
            ("LMOVE $b $a LEFT LEFT", "nil"),
            ("SADD $b x", "(1)"),
            ("SMOVE $b $a x", wrong),
            ("SMOVE $a $c x", wrong),
            ("RPOPLPUSH $a $b", wrong),
            ("DEL $a $b", "(2)"),
        ];
        check_all(&mut cluster, client, &keys, &lines);
    }
}

#[test]
fn reads_gather_and_stores_write_once() {
    through_every_node(&[
        ("SADD $a 1 2 3", "(3)"),
        ("SADD $b 2 3 4", "(3)"),
        ("SINTER $a $b", "[\"2\" \"3\"]"),
        ("SUNION $b $a none", "[\"2\" \"3\" \"4\" \"1\"]"),
        ("SDIFF $a $b $c", "[\"1\"]"),
        ("SINTERCARD 2 $a $b LIMIT 1", "(1)"),
        ("SUNIONSTORE $c $a $b", "(4)"),
        ("SMEMBERS $c", "[\"1\" \"2\" \"3\" \"4\"]"),
        ("SDIFFSTORE $c $a $a", "(0)"),
        ("EXISTS $c", "(0)"),
        ("SET $c string", "OK"),
        ("SINTER $a $c", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("SINTERSTORE $c $a $b", "(2)"),
        ("TYPE $c", "set"),
        ("SINTERSTORE $c $a", "(3)"),
        ("DEL $a $b $c", "(3)"),
        ("SET $a abc", "OK"),
        ("SET $b ab", "OK"),
        ("BITOP OR $c $a $b", "(3)"),
        ("GET $c", "\"abc\""),
        ("LCS $a $b", "\"ab\""),
        ("DEL $a $b $c", "(3)"),
        ("PFADD $a 1 2 3", "(1)"),
        ("PFADD $b 3 4", "(1)"),
        ("PFCOUNT $a $b", "(4)"),
        ("PFMERGE $b $a", "OK"),
        ("PFCOUNT $b", "(4)"),
        ("PFMERGE $c $a $b", "OK"),
        ("PFCOUNT $c", "(4)"),
        ("DEL $a $b $c", "(3)"),
    ]);
}

#[test]
fn values_move_to_other_primaries_with_all_that_belongs_to_them() {
    through_every_node(&[
        ("RENAME $a $b", "-ERR no such key"),
        ("HSET $a f v", "(1)"),
        ("EXPIRE $a 1000", "(1)"),
        ("RENAME $a $b", "OK"),
        ("EXISTS $a", "(0)"),
        ("HGETALL $b", "[\"f\" \"v\"]"),
        ("PERSIST $b", "(1)"),
        ("SET $a string", "OK"),
        ("RENAMENX $a $b", "(0)"),
        ("RENAMENX $a $c", "(1)"),
        ("GET $c", "\"string\""),
        ("COPY $b $c", "(0)"),
        ("COPY $b $c REPLACE", "(1)"),
        ("HGET $c f", "\"v\""),
        ("COPY $b $a DB 16", "-ERR DB index is out of range"),
        ("COPY $b $a DB 1", "(1)"),
        ("COPY $c $a DB 1", "(0)"),
        ("COPY $c $a REPLACE DB 1", "(1)"),
        ("EXISTS $a", "(0)"),
        ("SELECT 1", "OK"),
        ("HGET $a f", "\"v\""),
        ("COPY $a $b DB 0", "(0)"),
        ("DEL $a", "(1)"),
        ("SELECT 0", "OK"),
        ("DEL $b $c", "(2)"),
        ("SADD $a x y", "(2)"),
        ("SMOVE $a $b x", "(1)"),
        ("SMOVE $a $b none", "(0)"),
        ("SMEMBERS $b", "[\"x\"]"),
        ("SET $c string", "OK"),
        ("SMOVE $a $c y", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("SMOVE $a $c none", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("SMEMBERS $a", "[\"y\"]"),
        ("DEL $a $b $c", "(3)"),
        ("RPUSH $a 1 2 3", "(3)"),
        ("LMOVE $a $b LEFT RIGHT", "\"1\""),
        ("RPOPLPUSH $a $b", "\"3\""),
        ("LRANGE $b 0 -1", "[\"3\" \"1\"]"),
        ("LMOVE $a $b UP RIGHT", "-ERR syntax error"),
        ("RPOPLPUSH $c $b", "nil"),
        ("BLMOVE $a $b LEFT LEFT 0", "\"2\""),
        ("BRPOPLPUSH $a $b 0.01", "nil"),
        ("LLEN $b", "(3)"),
        ("DEL $b", "(1)"),
    ]);
}

#[test]
fn several_keys_are_set_together_or_not_at_all() {
    through_every_node(&[
        ("MSETNX $a 1 $b 2 $c", "-ERR wrong number of arguments for 'msetnx' command"),
        ("MSETNX $a 1 $b 2", "(1)"),
        ("MSETNX $c 3 $b 4", "(0)"),
        ("MGET $a $b $c", "[\"1\" \"2\" nil]"),
        ("MULTI", "OK"),
        ("DEL $a $b", "QUEUED"),
        ("MSETNX $a 5 $b 6 $c 7", "QUEUED"),
        ("EXEC", "[(2) (1)]"),
        ("MGET $a $b $c", "[\"5\" \"6\" \"7\"]"),
        ("DEL $a $b $c", "(3)"),
    ]);
}

#[test]
fn several_keys_get_one_ttl_or_keep_their_own() {
    through_every_node(&[
        ("MSETEX 3 $a 1 $b 2", "-ERR wrong number of key-value pairs"),
        ("MSETEX 2 $a 1 $b 2 NX EXAT 4102444800", "(1)"),
        ("MSETEX 2 $a 3 $c 3 XX", "(0)"),
        // Values too large to be copied in the first round.
        ("SETRANGE $a 20000 x", "(20001)"),
        ("SETRANGE $b 20000 x", "(20001)"),
        ("MSETEX 3 $a 4 $b 5 $c 6 KEEPTTL", "(1)"),
        ("MGET $a $b $c", "[\"4\" \"5\" \"6\"]"),
        ("EXPIRETIME $a", "(4102444800)"),
        ("EXPIRETIME $b", "(4102444800)"),
        ("EXPIRETIME $c", "(-1)"),
        ("MSETEX 3 $a 1 $b 2 $c 3 PXAT 1", "(1)"),
        ("EXISTS $a $b $c", "(0)"),
    ]);
}

#[test]
fn a_pop_takes_from_the_first_non_empty_key() {
    through_every_node(&[
        ("LMPOP 3 $a $b $c LEFT", "nil"),
        ("LMPOP 3 $a $b $c UP", "-ERR syntax error"),
        ("RPUSH $b 1 2 3", "(3)"),
        ("RPUSH $c 4", "(1)"),
        ("LMPOP 3 $a $b $c RIGHT COUNT 2", "[\"$b\" [\"3\" \"2\"]]"),
        ("MULTI", "OK"),
        ("LMPOP 3 $a $b $c LEFT", "QUEUED"),
        ("LMPOP 3 $a $b $c LEFT", "QUEUED"),
        ("LMPOP 3 $a $b $c LEFT", "QUEUED"),
        ("EXEC", "[[\"$b\" [\"1\"]] [\"$c\" [\"4\"]] nil]"),
        ("MULTI", "OK"),
        ("BLPOP $a $b $c nan", "QUEUED"),
        ("BLMPOP -0.5 3 $a $b $c LEFT", "QUEUED"),
        ("BLMPOP 0 3 $a $b LEFT", "QUEUED"),
        ("XREAD STREAMS $a $b $c 0 $", "QUEUED"),
        ("BLPOP $a $b $c 0", "QUEUED"),
        (
            "EXEC",
            "[-ERR timeout is not a float or out of range -ERR timeout is negative -ERR syntax error \
                     -ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' \
                     must be specified. nil]",
        ),
        ("ZADD $c 1 x 2 y", "(2)"),
        ("ZMPOP 3 $a $b $c MAX", "[\"$c\" [[\"y\" \"2\"]]]"),
        ("DEL $c", "(1)"),
        ("XADD $a 1-1 f a", "\"1-1\""),
        ("XADD $c 2-1 f c", "\"2-1\""),
        (
            "XREAD STREAMS $a $b $c 0 0 0",
            "[[\"$a\" [[\"1-1\" [\"f\" \"a\"]]]] [\"$c\" [[\"2-1\" [\"f\" \"c\"]]]]]",
        ),
        ("XREAD STREAMS $a $b $c 9 0 9", "nil"),
        ("XREAD STREAMS $a $b $c $ $ $", "nil"),
        ("DEL $a $c", "(2)"),
    ]);
}

#[test]
fn an_element_that_is_waited_for_goes_to_another_primary() {
    for seed in 0..4 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let [a, b, _] = keys(&cluster);
        let (waiting, pushing) = (cluster.connect(2), cluster.connect(seed as usize % 3));
        for number in 0..5 {
            cluster.send(waiting, &format!("BLMOVE {a} {b} LEFT LEFT 0"));
            cluster.run(std::time::Duration::from_millis(20));
            assert_eq!(cluster.reply(waiting), None);
            cluster.check(pushing, &format!("RPUSH {a} {number}"), "(1)");
            assert_eq!(text(&cluster.wait(waiting)), format!("\"{number}\""));
        }
        cluster.check(pushing, &format!("LRANGE {b} 0 -1"), "[\"4\" \"3\" \"2\" \"1\" \"0\"]");
    }
}

/// Renames back and forth while other clients write: no acknowledged write is lost.
#[test]
fn a_write_during_a_move_is_not_lost() {
    for seed in 0..6 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let [a, b, _] = keys(&cluster);
        let (mover, writer) = (cluster.connect(0), cluster.connect(1));
        cluster.check(mover, &format!("SADD {a} first"), "(1)");
        let mut added = 1;
        for number in 0..40 {
            let (from, to) = if number % 2 == 0 { (&a, &b) } else { (&b, &a) };
            cluster.send(mover, &format!("RENAME {from} {to}"));
            for step in 0..cluster.random.below(4) {
                // Only into a set that is there: a new one would be replaced by the next renaming.
                let reply = cluster.call(writer, &format!("SMOVE {from} {from} first"));
                if text(&reply) == "(1)" {
                    let reply = text(&cluster.call(writer, &format!("SADD {from} {number}:{step}")));
                    added += usize::from(reply == "(1)");
                }
            }
            assert_eq!(text(&cluster.wait(mover)), "OK", "seed {seed}");
            let count = |cluster: &mut Cluster| {
                let reply = text(&cluster.call(writer, &format!("SUNION {a} {b}")));
                reply.split(' ').filter(|member| member.len() > 2).count()
            };
            assert_eq!(count(&mut cluster), added, "seed {seed}, round {number}");
            // An addition may have come after the set had gone: it made a new one, which is put back.
            cluster.call(mover, &format!("SUNIONSTORE {to} {a} {b}"));
            cluster.call(mover, &format!("DEL {from}"));
        }
    }
}

#[test]
fn sort_looks_at_keys_of_other_nodes() {
    for seed in 0..3 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let keys = keys(&cluster);
        for node in 0..3 {
            let client = cluster.connect(node);
            check_all(
                &mut cluster,
                client,
                &keys,
                &[
                    ("RPUSH $a 1 2 3 4", "(4)"),
                    ("MSET w_1 30 w_2 10 w_3 20 n_1 one n_2 two n_3 three", "OK"),
                    ("SORT $a DESC", "[\"4\" \"3\" \"2\" \"1\"]"),
                    ("SORT $a BY w_*", "[\"4\" \"2\" \"3\" \"1\"]"),
                    ("SORT_RO $a BY w_* DESC LIMIT 0 2 GET n_*", "[\"one\" \"three\"]"),
                    ("SORT $a BY w_* GET n_* STORE $b", "(4)"),
                    ("LRANGE $b 0 -1", "[\"\" \"two\" \"three\" \"one\"]"),
                    ("SORT $b BY nosort GET # STORE $c", "(4)"),
                    ("LRANGE $c 0 -1", "[\"\" \"two\" \"three\" \"one\"]"),
                    ("SORT $c", "-ERR One or more scores can't be converted into double"),
                    ("SORT none BY w_* STORE $b", "(0)"),
                    ("EXISTS $b", "(0)"),
                    ("SORT w_1 BY w_*", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
                    ("SORT $a BY w_* NOSUCH", "-ERR syntax error"),
                    ("MULTI", "OK"),
                    ("SORT $a BY w_* GET #", "QUEUED"),
                    ("SORT $a GET #", "QUEUED"),
                    ("EXEC", "[[\"4\" \"2\" \"3\" \"1\"] [\"1\" \"2\" \"3\" \"4\"]]"),
                    ("DEL $a $c", "(2)"),
                ],
            );
        }
    }
}

/// Elements go round while the primary of one key after the other dies: none is ever nowhere.
#[test]
fn an_element_that_moves_survives_the_loss_of_a_node() {
    for seed in 0..20 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let keys = keys(&cluster);
        let writer = cluster.connect(1);
        for key in &keys {
            let elements: Vec<String> = (0..20).map(|number| format!("{key}:{number}")).collect();
            cluster.check(writer, &format!("RPUSH {key} {}", elements.join(" ")), "(20)");
        }
        let movers = [cluster.connect(1), cluster.connect(2)];
        for number in 0..30 {
            let [from, to] = [number, number + 1 + number % 2].map(|at| &keys[at % 3]);
            cluster.send(movers[number % 2], &format!("LMOVE {from} {to} LEFT RIGHT"));
        }
        for _ in 0..cluster.random.below(60) {
            cluster.round();
        }
        cluster.nodes[0].paused = true;
        cluster.fail_over(0);
        for number in 0..30 {
            cluster.wait(movers[number % 2]);
        }
        let client = cluster.connect(2);
        let mut found = std::collections::BTreeSet::new();
        for key in &keys {
            let elements = text(&cluster.call(client, &format!("LRANGE {key} 0 -1")));
            found.extend(elements.split(['[', ' ', ']']).filter(|word| word.len() > 2).map(str::to_owned));
        }
        assert_eq!(found.len(), 60, "seed {seed}");
    }
}
