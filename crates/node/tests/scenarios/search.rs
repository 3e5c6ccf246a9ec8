//! What a search sees, and who may see it. `accept search` compares its results with a scan.

mod load;

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

const ALL: &str = "FT.SEARCH i * NOCONTENT";

fn with_index(seed: u64) -> (Cluster, [ClientId; 3]) {
    let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
    let clients = [0, 1, 2].map(|node| cluster.connect(node));
    cluster.check(clients[0], "FT.CREATE i SCHEMA n NUMERIC t TEXT", "OK");
    (cluster, clients)
}

#[test]
fn an_acknowledged_write_is_found_through_any_node() {
    let (mut cluster, clients) = with_index(1);
    for n in 0..30 {
        cluster.call(clients[n % 3], &format!("HSET k n {n}"));
        cluster.check(
            clients[n / 10],
            &format!("FT.SEARCH i @n:[{n}]"),
            &format!(r#"[(1) "k" ["n" "{n}"]]"#),
        );
    }
}

#[test]
fn so_is_a_transaction_whose_participants_have_not_heard_of_its_commit() {
    for seed in 0..4 {
        let (mut cluster, clients) = with_index(seed);
        let [a, b] = [1, 2].map(|node| cluster.key_on(node, "k"));
        for n in 0..10 {
            for command in ["MULTI", &format!("HSET {a} n {n}"), &format!("HSET {b} n {n}"), "EXEC"] {
                cluster.call(clients[0], command);
            }
            cluster.net.stall(0, 1, true);
            cluster.send(clients[1], &format!("FT.SEARCH i @n:[{n}] LIMIT 0 0"));
            cluster.run(Duration::from_millis(10));
            cluster.net.stall(0, 1, false);
            assert_eq!(text(&cluster.wait(clients[1])), "[(2)]");
        }
    }
}

#[test]
fn these_tests_find_their_bugs() {
    assert!(stdx::planted::fails_with(
        "search-a-stale-index",
        an_acknowledged_write_is_found_through_any_node
    ));
    assert!(stdx::planted::fails_with(
        "search-past-prepared-writes",
        so_is_a_transaction_whose_participants_have_not_heard_of_its_commit
    ));
}

#[test]
fn a_reply_waits_for_the_replicas_of_what_it_shows() {
    let (mut cluster, clients) = with_index(1);
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    cluster.net.stall(0, replica, true);
    for (client, command) in [(clients[0], &*format!("HSET {key} n 1")), (clients[3 - replica], ALL)] {
        cluster.send(client, command);
        cluster.run(Duration::from_millis(100));
        assert_eq!(cluster.reply(client), None);
    }
    cluster.net.stall(0, replica, false);
    assert_eq!(text(&cluster.wait(clients[3 - replica])), format!(r#"[(1) "{key}"]"#));
}

/// Each takes several steps to index.
fn write_long_documents(cluster: &mut Cluster, client: ClientId, len: usize) {
    let words = Vec::from_iter((0..2_000).map(|nth| format!("w{nth}"))).join(",");
    (0..len).for_each(|key| cluster.check(client, &format!("HSET {key} n {key} t {words}"), "(2)"));
    cluster.check(client, "FT.SEARCH i * LIMIT 0 0", &format!("[({len})]"));
}

#[test]
fn no_search_waits_while_a_node_that_has_returned_builds_its_index() {
    stdx::planted::guards_against(&["hand-over-before-indexing", "search-awaits-other-partitions"], || {
        let (mut cluster, [client, ..]) = with_index(1);
        // With so many fields, indexing takes far longer than copying.
        let fields = String::from_iter((0..20).map(|nth| format!(" t AS t{nth} TEXT")));
        cluster.check(client, &format!("FT.ALTER i SCHEMA ADD{fields}"), "OK");
        write_long_documents(&mut cluster, client, 100);
        cluster.nodes[2].paused = true;
        cluster.fail_over(2);
        cluster.run(Duration::from_secs(1));
        cluster.restart(2);
        cluster.take_back(2);
        (cluster.control.plans, cluster.control.coordinates) = (true, true);
        let (began, mut longest) = (cluster.now(), Duration::ZERO);
        while !cluster::planner::is_settled(&cluster.control.map)
            || cluster.control.map.assignments.iter().all(|it| it.primary != Some(crate::harness::id(2)))
        {
            let before = cluster.now();
            cluster.check(client, "FT.SEARCH i * LIMIT 0 0", "[(100)]");
            longest = longest.max(cluster.now().since(before));
            assert!(before.since(began) < Duration::from_secs(60), "it gets its partitions back");
        }
        assert!(longest < Duration::from_millis(25), "{longest:?}");
    });
}

#[test]
fn searches_that_wait_for_an_index_outlast_moves() {
    stdx::planted::guards_against(&["give-a-search-up-amid-moves"], || {
        let forward_timeout = Duration::from_millis(30);
        let mut cluster = Cluster::settled(Setup { forward_timeout, ..Setup::default() });
        let clients = Vec::from_iter((0..40).map(|nth| cluster.connect(nth % 2)));
        cluster.check(clients[0], "FT.CREATE i SCHEMA n NUMERIC t TEXT", "OK");
        write_long_documents(&mut cluster, clients[0], 100);
        let fields = String::from_iter((0..20).map(|nth| format!(" t AS t{nth} TEXT")));
        cluster.check(clients[0], &format!("FT.ALTER i SCHEMA ADD{fields}"), "OK");
        for (nth, client) in clients.iter().enumerate() {
            cluster.send(*client, "FT.SEARCH i * LIMIT 0 0");
            cluster.run(Duration::from_millis(3));
            let key = nth.to_string();
            let to = crate::harness::id(cluster.replicas_of(&key)[0]);
            cluster.change(&key, cluster::PartitionOp::HandOver { to });
        }
        for client in clients {
            assert_eq!(text(&cluster.wait(client)), "[(100)]");
        }
    });
}

#[test]
fn a_search_finds_an_index_that_is_altered_in_the_middle_of_a_turn() {
    stdx::planted::guards_against(&["route-a-search-by-an-older-map"], || {
        let (mut cluster, [client, admin, _]) = with_index(1);
        cluster.check(client, "HSET k n 1", "(1)");
        cluster.nodes[0].paused = true;
        let before = cluster.control.map.version;
        cluster.send(admin, "FT.ALTER i SCHEMA ADD g TAG");
        cluster.until("it is agreed", |cluster| cluster.control.map.version != before);
        cluster.deliver_map(0);
        cluster.send_within_turn(client, ALL);
        cluster.nodes[0].paused = false;
        assert_eq!(text(&cluster.wait(client)), r#"[(1) "k"]"#);
    });
}

#[test]
fn a_drop_in_a_multi_is_refused_only_where_it_would_delete_a_later_write() {
    const DROP: &str = "FT.DROPINDEX j DD";
    let cases: [(&[&str], bool, &str); 10] = [
        (&[DROP, "HSET j:1 n 1"], true, "(1)"),
        (&[DROP, "RENAME other j:1"], true, "(1)"),
        (&[DROP, "EVAL redis.call('hset','j:1','n',1) 0"], true, "(1)"),
        (&["FT.CREATE k SCHEMA n TAG", "FT.DROPINDEX k DD", "HSET j:1 n 1"], true, "(1)"),
        (&["STORE DROP s", "HSET j:1 n 1"], true, "(1)"),
        (&["STORE DROP s", "SELECT 0", "HSET j:1 n 1", "MOVE j:1 1"], true, "(1)"),
        (&["HSET j:1 n 1", DROP], false, "(0)"),
        (&[DROP, "SET unrelated 1", "EXISTS j:1"], false, "(0)"),
        (&[DROP, "SELECT 0", "HSET j:1 n 1"], false, "(0)"),
        (&["STORE DROP s", "SELECT 0", "HSET j:1 n 1"], false, "(0)"),
    ];
    for (commands, is_refused, exists) in cases {
        let (mut cluster, [client, ..]) = with_index(1);
        for command in ["STORE CREATE s DB 1", "SELECT 1", "FT.CREATE j PREFIX 1 j: SCHEMA n TAG"] {
            cluster.check(client, command, "OK");
        }
        cluster.check(client, "HSET other n 1", "(1)");
        cluster.check(client, "MULTI", "OK");
        commands.iter().for_each(|command| cluster.check(client, command, "QUEUED"));
        let replies = text(&cluster.call(client, "EXEC"));
        assert_eq!(replies.matches("ERR").count(), usize::from(is_refused), "{commands:?}: {replies}");
        assert_eq!(replies.contains("could delete"), is_refused, "{commands:?}: {replies}");
        cluster.check(client, "SELECT 1", "OK");
        assert_eq!(text(&cluster.call(client, "EXISTS j:1")), exists, "{commands:?}");
    }
}

#[test]
fn a_slow_aggregation_holds_up_neither_a_write_nor_a_search_that_sees_it() {
    let (mut cluster, [slow, quick, _]) = with_index(1);
    write_long_documents(&mut cluster, slow, 100);
    let steps = " APPLY strlen(upper(@t)) AS x".repeat(100);
    cluster.send(slow, &format!("FT.AGGREGATE i * LOAD 1 t{steps} GROUPBY 0 REDUCE COUNT 0 AS all"));
    cluster.run(Duration::from_millis(5));
    cluster.check(quick, "HINCRBY 1 n 1000", "(1001)");
    cluster.check(quick, "FT.SEARCH i @n:[1001] NOCONTENT", r#"[(1) "1"]"#);
    assert_eq!(cluster.reply(slow), None);
    assert_eq!(text(&cluster.wait(slow)), r#"[(1) ["all" "100"]]"#);
}

#[test]
fn a_string_takes_the_only_document_of_its_partition_out_of_the_index() {
    let (mut cluster, [client, ..]) = with_index(1);
    for is_indexed in [false, true, false] {
        cluster.call(client, "DEL k");
        cluster.check(client, "HSET k n 1", "(1)");
        if is_indexed {
            cluster.check(client, "FT.SEARCH i * LIMIT 0 0", "[(1)]");
        }
        cluster.check(client, "SET k v", "OK");
        cluster.check(client, "FT.SEARCH i * LIMIT 0 0", "[(0)]");
    }
}

#[test]
fn info_names_the_latest_key_that_any_node_could_not_index() {
    let (mut cluster, [client, ..]) = with_index(1);
    for nth in 0..12 {
        let key = cluster.key_on(nth % 3, &format!("k{nth}"));
        cluster.check(client, &format!("HSET {key} n text"), "(1)");
        cluster.run(Duration::from_millis(20));
        let info = text(&cluster.call(client, "FT.INFO i"));
        assert!(info.contains(&format!(r#""last indexing error key" "{key}""#)), "{key}: {info}");
    }
}

#[test]
fn info_counts_the_documents_of_all_nodes() {
    let (mut cluster, [client, ..]) = with_index(1);
    (0..20).for_each(|key| cluster.check(client, &format!("HSET {key} n 1"), "(1)"));
    let info = text(&cluster.call(client, "FT.INFO i"));
    assert!(info.contains(r#""num_docs" (20)"#), "{info}");
    cluster.check(client, "FT.INFO i more", "-ERR syntax error");
}

#[test]
fn a_hash_whose_last_field_has_expired_is_not_found() {
    let (mut cluster, [client, ..]) = with_index(1);
    for field in ["n", "unindexed"] {
        cluster.check(client, &format!("HSET k {field} 1"), "(1)");
        cluster.call(client, &format!("HPEXPIRE k 10 FIELDS 1 {field}"));
        cluster.run(Duration::from_millis(11));
        cluster.check(client, "FT.SEARCH i * LIMIT 0 0", "[(0)]");
    }
}

#[test]
fn a_pipeline_keeps_its_order() {
    let (mut cluster, clients) = with_index(1);
    for client in clients {
        ["HSET k n 1", ALL, "DEL k", ALL].into_iter().for_each(|command| cluster.send(client, command));
        assert_eq!([0; 4].map(|_| text(&cluster.wait(client))), ["(1)", r#"[(1) "k"]"#, "(1)", "[(0)]"]);
    }
}

#[test]
fn a_user_finds_and_deletes_only_its_keys() {
    const DENIED: &str =
        "-NOPERM creating or dropping an index needs write access to all keys with its prefixes";
    let (mut cluster, [admin, user, _]) = with_index(1);
    ["own", "read", "secret"]
        .into_iter()
        .for_each(|key| cluster.check(admin, &format!("HSET {key} n 1"), "(1)"));
    cluster.check(
        admin,
        "ACL SETUSER u on nopass +@search +@transaction +select +unlink ~own* %R~read (+get ~secret)",
        "OK",
    );
    for (command, expected) in [
        ("AUTH u x", "OK"),
        (ALL, r#"[(2) "own" "read"]"#),
        ("MULTI", "OK"),
        ("FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 n AS s", "QUEUED"),
        ("EXEC", r#"[[(1) ["s" "2"]]]"#),
        ("SELECT 1", "OK"),
        (ALL, "-ERR i: no such index"),
        ("SELECT 0", "OK"),
        ("FT.DROPINDEX i", DENIED),
        ("FT.ALTER i SCHEMA ADD g TAG", DENIED),
        ("FT.ALIASADD a i", DENIED),
        ("FT.CREATE j PREFIX 2 own read SCHEMA n TAG", DENIED),
        ("FT.CREATE j PREFIX 1 own SCHEMA n TAG", "OK"),
        ("FT._LIST", r#"["j"]"#),
        ("FT.INFO i", "-NOPERM FT.INFO needs read access to all keys with the prefixes of the index"),
        ("FT.DROPINDEX j DD", "OK"),
    ] {
        cluster.check(user, command, expected);
    }
    cluster.check(admin, "EXISTS own own read secret", "(2)");
}

#[test]
fn a_user_who_may_not_delete_keys_may_drop_an_index_but_not_its_documents() {
    const DENIED: &str = "-NOPERM User u has no permissions to run the 'del' command";
    let (mut cluster, [admin, user, _]) = with_index(1);
    cluster.check(admin, "HSET k n 1", "(1)");
    cluster.check(admin, "ACL SETUSER u on nopass +@all -@dangerous -del -unlink ~*", "OK");
    cluster.check(user, "AUTH u x", "OK");
    assert!(text(&cluster.call(user, "FT.INFO i")).contains("num_docs"));
    for (command, expected) in [
        ("FT._LIST", r#"["i"]"#),
        ("FT.DROPINDEX i DD", DENIED),
        ("DELPREFIX k", DENIED),
        ("FT.DROPINDEX i", "OK"),
        ("EXISTS k", "(1)"),
    ] {
        cluster.check(user, command, expected);
    }
}

#[test]
fn an_index_counts_for_its_store_and_goes_with_it_or_with_a_flush() {
    let (mut cluster, [client, other, _]) = with_index(1);
    ["STORE CREATE s PLACEMENT together", "SELECT s"]
        .into_iter()
        .for_each(|command| cluster.check(client, command, "OK"));
    cluster.call(client, "HSET k n 1");
    let mut used_after = |command| {
        cluster.check(client, command, "OK");
        cluster.run(Duration::from_millis(200));
        let info = text(&cluster.call(client, "STORE INFO s"));
        info.split_once("\"used_memory\" (").unwrap().1.split_once(')').unwrap().0.parse::<u64>().unwrap()
    };
    let [before, with, after] =
        ["SELECT s", "FT.CREATE i SCHEMA n TAG", "FT.DROPINDEX i"].map(&mut used_after);
    assert!(with > before + 100 && after == before, "{before} {with} {after}");
    for (command, expected) in
        [("FT.CREATE i SCHEMA n TAG", "OK"), (ALL, r#"[(1) "k"]"#), ("FLUSHDB", "OK"), ("FT._LIST", "[]")]
    {
        cluster.check(client, command, expected);
    }
    cluster.check(other, "FT.CREATE i SCHEMA n TAG", "-Index already exists");
}

#[test]
fn a_small_index_is_built_on_a_node_that_its_keys_have_taken_above_the_limit() {
    let limited = Some((1, 200_000, store::eviction::Policy::NoEviction));
    let mut cluster = Cluster::settled(Setup { copies: 1, limited, ..Setup::default() });
    let (client, key) = (cluster.connect(1), cluster.key_on(1, "k"));
    cluster.check(client, "FT.CREATE i SCHEMA t TAG", "OK");
    cluster.check(client, &format!("HSET {key} t a filler {}", "x".repeat(300_000)), "(2)");
    cluster.check(client, "FT.SEARCH i @t:{a} LIMIT 0 0", "[(1)]");
}

#[test]
fn an_index_stops_near_the_limit_of_a_store_that_cannot_evict() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    cluster.check(client, "STORE CREATE s DB 1 MAXMEMORY 2mb POLICY noeviction", "OK");
    cluster.check(client, "SELECT 1", "OK");
    let words = |key: usize| String::from_iter((0..100).map(|nth| format!("w{key}x{nth},")));
    let is_taken =
        |key: &usize| text(&cluster.call(client, &format!("HSET {key} t {}", words(*key)))) == "(1)";
    let len = (0..).take_while(is_taken).count();
    cluster.check(client, "FT.CREATE i SCHEMA t TEXT", "OK");
    let reply = text(&cluster.call(client, "FT.SEARCH i * LIMIT 0 0"));
    assert!(reply.contains("the index does not fit"), "{reply}");
    cluster.check(client, "STORE SET s MAXMEMORY 64mb", "OK");
    cluster.check(client, "FT.SEARCH i * LIMIT 0 0", &format!("[({len})]"));
}

#[test]
fn a_search_in_a_multi_sees_the_commands_before_it_and_none_after_it() {
    for has_one_node in [false, true] {
        let (mut cluster, [client, other, _]) = with_index(1);
        let [a, b, c] = [(1, "a"), (2, "b"), (0, "c")]
            .map(|(node, name)| cluster.key_on(if has_one_node { 0 } else { node }, name));
        cluster.check(client, &format!("HSET {c} n 3 other old"), "(2)");
        let (sum, found) =
            ("FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 n AS s", |sum| format!(r#"[(1) ["s" "{sum}"]]"#));
        let steps = [
            (sum.to_owned(), found(3)),
            (format!("HSET {a} n 10"), "(1)".to_owned()),
            (format!("HSET {c} other new"), "(0)".to_owned()),
            (sum.to_owned(), found(13)),
            ("FT.SEARCH i @n:[3] RETURN 1 other".to_owned(), format!(r#"[(1) "{c}" ["other" "new"]]"#)),
            (format!("RENAME {a} {b}"), "OK".to_owned()),
            (format!("DEL {c}"), "(1)".to_owned()),
            (ALL.to_owned(), format!(r#"[(1) "{b}"]"#)),
            ("FT.CREATE j SCHEMA n TAG".to_owned(), "OK".to_owned()),
            ("FT.TAGVALS j n".to_owned(), r#"["10"]"#.to_owned()),
            ("FLUSHDB".to_owned(), "OK".to_owned()),
            (ALL.to_owned(), "[(0)]".to_owned()),
            (format!("HSET {a} n 7"), "(1)".to_owned()),
        ];
        cluster.check(client, "MULTI", "OK");
        steps.iter().for_each(|(command, _)| cluster.check(client, command, "QUEUED"));
        cluster.check(client, "EXEC", &format!("[{}]", steps.map(|(_, reply)| reply).join(" ")));
        cluster.check(other, sum, &found(7));
        cluster.check(other, "FT.DROPINDEX j", "OK");
    }
}

#[test]
fn a_cursor_is_read_through_any_node_by_its_own_user_until_it_ends() {
    let (mut cluster, clients) = with_index(1);
    (0..5).for_each(|key| cluster.check(clients[0], &format!("HSET {key} n {key}"), "(1)"));
    cluster.check(clients[0], "ACL SETUSER u on nopass +@all ~1", "OK");
    let stranger = cluster.connect(1);
    cluster.check(stranger, "AUTH u x", "OK");
    for steps in ["LOAD 1 n", "SORTBY 1 n"] {
        let open = |cluster: &mut Cluster| {
            let reply = text(
                &cluster
                    .call(clients[0], &format!("FT.AGGREGATE i * {steps} WITHCURSOR COUNT 1 MAXIDLE 500")),
            );
            reply.rsplit(['(', ')']).nth(1).unwrap().to_owned()
        };
        let id = open(&mut cluster);
        cluster.check(stranger, &format!("FT.CURSOR READ i {id}"), "-Cursor not found");
        for (client, count, end) in [
            (1, "", format!(r#"["n" "1"]] ({id})]"#)),
            (0, "", format!(r#"["n" "2"]] ({id})]"#)),
            (2, " COUNT 9", r#"["n" "4"]] (0)]"#.to_owned()),
        ] {
            let reply = text(&cluster.call(clients[client], &format!("FT.CURSOR READ i {id}{count}")));
            assert!(reply.ends_with(&end), "{steps}: {reply}");
        }
        let [deleted, idle] = [0; 2].map(|_| open(&mut cluster));
        cluster.check(clients[1], &format!("FT.CURSOR DEL i {deleted}"), "OK");
        [id, deleted]
            .iter()
            .for_each(|id| cluster.check(clients[2], &format!("FT.CURSOR READ i {id}"), "-Cursor not found"));
        cluster.run(Duration::from_millis(600));
        cluster.check(clients[0], &format!("FT.CURSOR READ i {idle}"), "-Cursor not found");
    }
}

#[test]
fn an_index_takes_aliases_and_new_fields() {
    let (mut cluster, clients) = with_index(1);
    cluster.check(clients[0], "HSET k g red n 1", "(2)");
    let steps = [
        ("FT.CREATE j PREFIX 1 none SCHEMA n TAG", "OK"),
        ("FT.ALIASADD a j", "OK"),
        ("FT.ALIASADD a i", "-Alias already exists"),
        ("FT.ALIASADD i j", "-Alias conflicts with an existing index name"),
        ("FT.ALIASADD b a", "-Unknown index name (or name is an alias itself)"),
        ("FT.CREATE a SCHEMA n TAG", "-Index already exists"),
        ("FT.SEARCH a *", "[(0)]"),
        ("FT.ALIASUPDATE a i", "OK"),
        ("FT.ALTER a SCHEMA ADD n TAG", "-ERR Duplicate field in schema - n"),
        ("FT.ALTER a SCHEMA ADD g TAG", "OK"),
        ("FT.SEARCH a @g:{red} NOCONTENT", r#"[(1) "k"]"#),
        ("FT.EXPLAINCLI a @g:{red}", r#"["TAG:@g {" "  red" "}" ""]"#),
        ("FT.ALIASLIST i", r#"["a"]"#),
        ("FT.ALIASDEL i", "-Alias does not exist"),
        ("FT.ALIASDEL a", "OK"),
        ("FT.SEARCH a *", "-ERR a: no such index"),
    ];
    steps
        .into_iter()
        .enumerate()
        .for_each(|(nth, (command, expected))| cluster.check(clients[nth % 3], command, expected));
}

#[test]
fn a_json_document_may_have_several_vectors_and_values() {
    let (mut cluster, [client, ..]) = with_index(1);
    let vector = "VECTOR HNSW 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
    cluster.check(
        client,
        &format!("FT.CREATE j ON JSON SCHEMA $.chunks[*].v AS v {vector} $.chunks[*].g AS g TAG"),
        "OK",
    );
    cluster.check(
        client,
        r#"JSON.SET a $ {"chunks":[{"v":[90],"g":"x"},{"v":[67],"g":"y"},{"v":[1,2]}]}"#,
        "OK",
    );
    cluster.check(client, r#"JSON.SET b $ {"chunks":[{"v":[70]}]}"#, "OK");
    let mut nearest = |options: &str, expected| {
        let words = ["FT.SEARCH", "j", "*=>[KNN 2 @v $v AS d]", "PARAMS", "2", "v", "A"]
            .into_iter()
            .chain(options.split(' '));
        cluster.send_words(client, &words.map(str::as_bytes).collect::<Vec<_>>());
        assert_eq!(text(&cluster.wait(client)).replace('\\', ""), expected);
    };
    nearest("RETURN 2 d g DIALECT 2", r#"[(2) "a" ["d" "4" "g" "x"] "b" ["d" "25"]]"#);
    nearest("RETURN 1 g DIALECT 3", r#"[(2) "a" ["g" "["x","y"]"] "b" []]"#);
}
