//! Scripts: at the primary of their keys, from any node, as one step; and what they may not do.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};

fn eval(cluster: &mut Cluster, client: ClientId, script: &str, rest: &[&str]) -> String {
    let count = rest.iter().position(|word| *word == "|").unwrap_or(rest.len());
    let number = count.to_string();
    let words: Vec<&[u8]> = ["EVAL", script, &number]
        .iter()
        .chain(rest.iter().filter(|word| **word != "|"))
        .map(|word| word.as_bytes())
        .collect();
    cluster.send_words(client, &words);
    text(&cluster.wait(client))
}

const COMPARE_AND_DELETE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";

#[test]
fn a_script_runs_through_any_node() {
    for seed in 0..3 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        for owner in 0..3 {
            let key = cluster.key_on(owner, "lock");
            for node in 0..3 {
                let client = cluster.connect(node);
                cluster.check(client, &format!("SET {key} mine"), "OK");
                assert_eq!(eval(&mut cluster, client, COMPARE_AND_DELETE, &[&key, "|", "yours"]), "(0)");
                assert_eq!(eval(&mut cluster, client, COMPARE_AND_DELETE, &[&key, "|", "mine"]), "(1)");
                cluster.check(client, &format!("EXISTS {key}"), "(0)");
            }
        }
    }
}

#[test]
fn interpreters_do_not_repeat_each_others_random_numbers() {
    const DRAW: &str = "return {math.random(2000000000), math.random(2000000000)}";
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    let mut drawn = std::collections::HashSet::new();
    for number in 0..150 {
        // One key runs at its primary, two run as a transaction, and a flush makes new interpreters.
        let keys = [format!("a{number}"), format!("b{number}")];
        let keys: Vec<&str> = keys.iter().take(1 + number % 2).map(String::as_str).collect();
        assert!(drawn.insert(eval(&mut cluster, client, DRAW, &keys)), "script {number}");
        if number % 50 == 0 {
            cluster.check(client, "SCRIPT FLUSH", "OK");
        }
    }
    let seeded = "math.randomseed(42) return math.random(1000000)";
    for key in ["a", "b", "c"] {
        assert_eq!(eval(&mut cluster, client, seeded, &[key]), "(744526)");
    }
}

#[test]
fn script_effects_are_replicated() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(0, "k");
    let client = cluster.connect(1);
    let script = "for i = 1, 5 do redis.call('rpush', KEYS[1], i) end; redis.call('lpop', KEYS[1]); \
                  return redis.call('lrange', KEYS[1], 0, -1)";
    assert_eq!(eval(&mut cluster, client, script, &[&key]), "[\"2\" \"3\" \"4\" \"5\"]");
    cluster.nodes[0].paused = true;
    cluster.fail_over(0);
    cluster.check(client, &format!("LRANGE {key} 0 -1"), "[\"2\" \"3\" \"4\" \"5\"]");
}

#[test]
fn loaded_scripts_are_known_by_digest() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients: Vec<ClientId> = (0..3).map(|node| cluster.connect(node)).collect();
    let key = cluster.key_on(2, "k");
    cluster.send_words(clients[0], &[b"SCRIPT", b"LOAD", b"return redis.call('incr', KEYS[1])"]);
    let digest = text(&cluster.wait(clients[0])).replace('"', "");
    for (number, client) in clients.iter().enumerate() {
        cluster.check(*client, &format!("SCRIPT EXISTS {digest} none"), "[(1) (0)]");
        let shown = cluster.call(*client, &format!("SCRIPT SHOW {}", digest.to_uppercase()));
        assert_eq!(shown, protocol::Value::Bulk(b"return redis.call('incr', KEYS[1])".to_vec()));
        cluster.check(*client, "SCRIPT SHOW none", "-NOSCRIPT No matching script.");
        cluster.check(*client, &format!("EVALSHA {digest} 1 {key}"), &format!("({})", number + 1));
        cluster.check(
            *client,
            "EVALSHA 0000000000000000000000000000000000000000 0",
            "-NOSCRIPT No matching script. Please use EVAL.",
        );
    }
    cluster.check(clients[0], "EVALSHA none many", "-NOSCRIPT No matching script. Please use EVAL.");
    cluster.check(clients[1], "SCRIPT FLUSH", "OK");
    cluster.check(clients[0], &format!("SCRIPT EXISTS {digest}"), "[(0)]");
    cluster.check(clients[2], "SCRIPT KILL", "-NOTBUSY No scripts in execution right now.");
    // In a transaction, beside other commands.
    cluster.check(clients[0], "MULTI", "OK");
    cluster.check(clients[0], &format!("SET {key} 7"), "QUEUED");
    cluster.send_words(clients[0], &[b"EVAL", b"return redis.call('incr', KEYS[1])", b"1", key.as_bytes()]);
    assert_eq!(text(&cluster.wait(clients[0])), "QUEUED");
    cluster.check(clients[0], "EXEC", "[OK (8)]");
}

#[test]
fn keys_that_were_not_declared_work_where_they_are() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let client = cluster.connect(0);
    let script = "if KEYS[1] then redis.call('set', KEYS[1], 'd') end; redis.call('set', ARGV[1], 'v'); \
                  return {redis.call('get', ARGV[1]), redis.call('mget', unpack(ARGV))}";
    for number in 0..20 {
        let (one, two) = (format!("key{number}"), format!("other{number}"));
        let declared = if number == 0 { "nil" } else { "\"d\"" };
        let reply = eval(&mut cluster, client, script, &["|", &one, &two, "declared"]);
        assert_eq!(reply, format!("[\"v\" [\"v\" nil {declared}]]"));
        let reply = eval(&mut cluster, client, script, &["declared", "|", &two, &one, "declared"]);
        assert_eq!(reply, "[\"v\" [\"v\" \"v\" \"d\"]]");
    }
    let mut cluster = Cluster::settled(Setup::default());
    let (here, there) = (cluster.key_on(0, "a"), cluster.key_on(1, "b"));
    let near = cluster.key_on(0, "near");
    for node in 0..3 {
        let client = cluster.connect(node);
        // It has written before it asks for what it has not declared: that is undone, and it begins anew.
        for keys in [&[&here[..], "|", &near, &there][..], &["|", &near, &there]] {
            assert_eq!(eval(&mut cluster, client, script, keys), "[\"v\" [\"v\" nil]]");
        }
    }
    // However large the value that it has changed by then.
    let client = cluster.connect(1);
    cluster.send_words(client, &[b"SETRANGE", here.as_bytes(), b"20000", b"x"]);
    cluster.wait(client);
    let script = "redis.call('append', KEYS[1], 'y'); return redis.call('get', ARGV[1])";
    let reply = eval(&mut cluster, client, script, &[&here, "|", &there]);
    assert_eq!(reply, "nil");
    cluster.check(client, &format!("STRLEN {here}"), "(20002)");
    let reply = eval(&mut cluster, client, &format!("{script} .. ''"), &[&here, "|", &near]);
    assert_eq!(reply, "\"v\"");
    cluster.check(client, &format!("STRLEN {here}"), "(20003)");
}

/// A key does not expire while a script runs, however long that takes.
#[test]
fn time_stands_still_in_a_script() {
    let mut cluster = Cluster::settled(Setup::default());
    cluster.net.fixed_delay = Some(std::time::Duration::from_millis(5));
    let (client, from, to) = (cluster.connect(0), cluster.key_on(1, "from"), cluster.key_on(2, "to"));
    // Each RANDOMKEY is a round trip of 10 ms.
    let script = "redis.call('set', ARGV[1], 'v', 'px', 100) for i = 1, 30 do redis.call('randomkey') end \
                  redis.call('rename', ARGV[1], ARGV[2]) return {redis.call('get', ARGV[2]), redis.call('pttl', ARGV[2]) > 90}";
    assert_eq!(eval(&mut cluster, client, script, &["|", &from, &to]), "[\"v\" (1)]");
    cluster.check(client, &format!("EXISTS {from} {to}"), "(0)");
}

/// Commands pipelined behind a script run after it, wherever the script has to run.
#[test]
fn nothing_overtakes_a_restarted_script() {
    let mut cluster = Cluster::settled(Setup::default());
    let (key, far) = (cluster.key_on(0, "k"), cluster.key_on(1, "far"));
    let client = cluster.connect(2);
    let mut both = |command: &str, script: &str| {
        let words = [command, script, "1", &key, &far].map(str::as_bytes);
        cluster.send_words(client, &words);
        cluster.send(client, &format!("DEL {key} {far}"));
        [text(&cluster.wait(client)), text(&cluster.wait(client))]
    };
    let writes = "redis.call('set', KEYS[1], 1); return redis.call('incr', ARGV[1])";
    let reads = "return redis.call('exists', KEYS[1], ARGV[1])";
    for (command, script, expected) in [("EVAL", writes, ["(1)", "(2)"]), ("EVAL_RO", reads, ["(0)", "(0)"])]
    {
        for _ in 0..3 {
            assert_eq!(both(command, script), expected);
        }
    }
}

/// A script that needs another node's key restarts, and its first run leaves no trace.
#[test]
fn a_restarted_script_applies_its_writes_once() {
    let changes = [
        ("SET $k 5", "INCR $k", "GET $k", "\"6\""),
        ("RPUSH $k a b", "RPUSH $k c", "LRANGE $k 0 -1", "[\"a\" \"b\" \"c\"]"),
        ("HSET $k f 1 g 2", "HINCRBY $k f 1", "HVALS $k", "[\"2\" \"2\"]"),
        ("SADD $k 1 2", "SPOP $k 1", "SCARD $k", "(1)"),
        ("ZADD $k 1 x", "ZINCRBY $k 2 x", "ZSCORE $k x", "\"3\""),
        ("XADD $k 1-1 f v", "XADD $k 2-1 f v", "XLEN $k", "(2)"),
        ("BF.ADD $k x", "BF.ADD $k y", "BF.CARD $k", "(2)"),
        ("SET $k v EX 100", "PERSIST $k", "TTL $k", "(-1)"),
        ("SET $k v", "DEL $k", "EXISTS $k", "(0)"),
    ];
    let mut cluster = Cluster::settled(Setup::default());
    let (key, far) = (cluster.key_on(0, "k"), cluster.key_on(1, "far"));
    let client = cluster.connect(2);
    let script = "local words = {}; for word in ARGV[1]:gmatch('%S+') do words[#words + 1] = word end; \
                  redis.call(unpack(words)); return redis.call('incr', ARGV[2])";
    for (number, (before, change, look, expected)) in (1..).zip(changes) {
        let with_key = |line: &str| line.replace("$k", &key);
        cluster.call(client, &with_key(before));
        let reply = eval(&mut cluster, client, script, &[&key, "|", &with_key(change), &far]);
        assert_eq!(reply, format!("({number})"), "{change}");
        cluster.check(client, &with_key(look), expected);
        cluster.call(client, &with_key("DEL $k"));
    }
    // Its replicas continue from the same state.
    let list = cluster.key_on(0, "list");
    cluster.call(client, &format!("RPUSH {list} a"));
    for _ in 0..3 {
        eval(&mut cluster, client, script, &[&list, "|", &format!("RPUSH {list} b"), &far]);
        cluster.call(client, &format!("RPUSH {list} c"));
    }
    cluster.nodes[0].paused = true;
    cluster.fail_over(0);
    let expected = "[\"a\" \"b\" \"c\" \"b\" \"c\" \"b\" \"c\"]";
    cluster.check(client, &format!("LRANGE {list} 0 -1"), expected);
}

#[test]
fn messages_of_scripts_reach_every_node() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(1, "k");
    let listeners: Vec<ClientId> = (0..3).map(|node| cluster.connect(node)).collect();
    for &listener in &listeners {
        cluster.call(listener, "SUBSCRIBE news");
        cluster.call(listener, "SSUBSCRIBE shard");
    }
    let script = "redis.call('publish', 'news', ARGV[1]); return redis.call('spublish', 'shard', ARGV[1])";
    for node in 0..3 {
        let client = cluster.connect(node);
        let word = format!("m{node}");
        assert_eq!(eval(&mut cluster, client, script, &[&key, "|", &word]), "(3)");
        for &listener in &listeners {
            let mut heard = [text(&cluster.wait(listener)), text(&cluster.wait(listener))];
            heard.sort();
            let expected = [
                format!("[\"message\" \"news\" \"{word}\"]"),
                format!("[\"smessage\" \"shard\" \"{word}\"]"),
            ];
            assert_eq!(heard, expected);
        }
    }
}

#[test]
fn commands_on_all_keys_need_all_keys() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let client = cluster.connect(0);
    let fill = "for i = 1, 50 do redis.call('set', 'key' .. i, i) end; return redis.call('dbsize')";
    assert_eq!(eval(&mut cluster, client, fill, &[]), "(50)");
    let walk = "local cursor, found = '0', 0; repeat local page = redis.call('scan', cursor, 'match', 'key*'); \
                cursor = page[1]; found = found + #page[2] until cursor == '0'; \
                return {found, #redis.call('keys', 'key1*'), redis.call('exists', redis.call('randomkey'))}";
    assert_eq!(eval(&mut cluster, client, walk, &[]), "[(50) (11) (1)]");
    let flush = "redis.call('flushdb'); redis.call('set', 'k', 1); return redis.call('dbsize')";
    assert_eq!(eval(&mut cluster, client, flush, &["key1"]), "(1)");
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for (command, expected) in [("dbsize", "(0)"), ("flushall", "OK"), ("randomkey", "nil"), ("keys *", "[]")]
    {
        let words = command.replace(' ', "', '");
        let reply = eval(&mut cluster, client, &format!("return redis.call('{words}')"), &[]);
        assert_eq!(reply, expected, "{command}");
    }
}

#[test]
fn transactions_take_scripts_by_their_digests() {
    let mut cluster = Cluster::settled(Setup::default());
    let (key, near) = (cluster.key_on(0, "k"), cluster.key_on(0, "near"));
    let script = "redis.call('rpush', KEYS[1], ARGV[1]); return redis.call('rpush', ARGV[2], ARGV[1])";
    let digest = String::from_utf8(scripting::sha1_hex(script.as_bytes()).to_vec()).expect("hexadecimal");
    // Known to the node that is asked, and not to the one that runs it.
    let client = cluster.connect(1);
    assert_eq!(eval(&mut cluster, client, script, &[&key, "|", "a", &near]), "(1)");
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, &format!("EVALSHA {digest} 1 {key} b {near}"), "QUEUED");
    cluster.check(client, &format!("LLEN {key}"), "QUEUED");
    cluster.check(client, &format!("EVALSHA 0000000000000000000000000000000000000000 1 {key}"), "QUEUED");
    cluster.check(client, "EVALSHA short many", "QUEUED");
    let unknown = "-NOSCRIPT No matching script. Please use EVAL.";
    cluster.check(client, "EXEC", &format!("[(2) (2) {unknown} {unknown}]"));
    // What a transaction brings along is known from then on.
    let other = "return redis.call('llen', KEYS[1])";
    let digest = String::from_utf8(scripting::sha1_hex(other.as_bytes()).to_vec()).expect("hexadecimal");
    cluster.check(client, "MULTI", "OK");
    cluster.send_words(client, &[b"EVAL", other.as_bytes(), b"1", key.as_bytes()]);
    assert_eq!(text(&cluster.wait(client)), "QUEUED");
    cluster.check(client, "EXEC", "[(2)]");
    cluster.check(client, &format!("EVALSHA {digest} 1 {key}"), "(2)");
}

/// Like a job queue in Lua: prefixed keys, options packed by the client, JSON in hashes, a stream event.
const ADD_JOB: &str = "local options = cmsgpack.unpack(ARGV[2]); local id = redis.call('incr', KEYS[1]); \
    local job = ARGV[1] .. id; redis.call('hmset', job, 'opts', cjson.encode(options), 'name', options.name); \
    redis.call('lpush', ARGV[1] .. 'wait', id); \
    redis.call('xadd', ARGV[1] .. 'events', '*', 'event', 'added', 'jobId', id); \
    if options.delay > 0 then redis.call('zadd', ARGV[1] .. 'delayed', options.delay, id) end; return id";

#[test]
fn scripts_of_job_queue_libraries_run_unmodified() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::settled(Setup { nodes, copies: 1, ..Setup::default() });
        let client = cluster.connect(nodes - 1);
        // One hash tag, as such libraries ask for in a cluster; alone, none is needed.
        let prefix = if nodes == 1 { "bull:mail:" } else { "{bull}:mail:" };
        // {"name": "a", "delay": 5}
        let options = b"\x82\xa4name\xa1a\xa5delay\x05";
        let counter = format!("{prefix}id");
        let words: [&[u8]; 6] =
            [b"EVAL", ADD_JOB.as_bytes(), b"1", counter.as_bytes(), prefix.as_bytes(), options];
        cluster.send_words(client, &words);
        assert_eq!(text(&cluster.wait(client)), "(1)");
        cluster.check(client, "MULTI", "OK");
        cluster.send_words(client, &words);
        cluster.send_words(client, &words);
        assert_eq!([text(&cluster.wait(client)), text(&cluster.wait(client))], ["QUEUED", "QUEUED"]);
        cluster.check(client, "EXEC", "[(2) (3)]");
        cluster.check(client, &format!("LRANGE {prefix}wait 0 -1"), "[\"3\" \"2\" \"1\"]");
        cluster.check(client, &format!("HGET {prefix}2 name"), "\"a\"");
        cluster.check(client, &format!("XLEN {prefix}events"), "(3)");
        cluster.check(client, &format!("ZCARD {prefix}delayed"), "(3)");
    }
}

#[test]
fn forbidden_calls_in_scripts_are_refused() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let client = cluster.connect(0);
    for (script, expected) in [
        ("return redis.call('blpop', 'k', 0)", "nil"),
        ("return redis.call('nosuch')", "-ERR Unknown Redis command called from script"),
        ("return redis.call('get')", "-ERR Wrong number of args calling Redis command from script"),
        ("return redis.call('subscribe', 'c')", "-ERR This Redis command is not allowed from script"),
        (
            "return nosuch",
            "-ERR user_script:1: Script attempted to access nonexistent global variable 'nosuch'",
        ),
        ("return", "nil"),
        ("return {1, 'two', {3}, 4.9, true, false}", "[(1) \"two\" [(3)] (4) (1) nil]"),
        ("return redis.call('ping')", "PONG"),
        ("return redis.pcall('get').err", "\"ERR Wrong number of args calling Redis command from script\""),
        ("redis.call('select', 3); redis.call('set', 'k', 1); return redis.call('get', 'k')", "\"1\""),
        ("return cjson.encode({a = {1, 2}})", "\"{\"a\":[1,2]}\""),
    ] {
        let reply = eval(&mut cluster, client, script, &[]);
        assert!(reply.starts_with(expected), "{script}: {reply}");
    }
    cluster.check(client, "EXISTS k", "(0)");
    cluster.send_words(client, &[b"EVAL_RO", b"return redis.call('set', 'k', 1)", b"0"]);
    let reply = text(&cluster.wait(client));
    assert!(reply.starts_with("-ERR Write commands are not allowed from read-only scripts."), "{reply}");
    for (words, error) in [
        ("EVAL x", "-ERR wrong number of arguments for 'eval' command"),
        ("EVAL return -1", "-ERR Number of keys can't be negative"),
        ("EVAL return 2 k", "-ERR Number of keys can't be greater than number of args"),
        ("EVAL return x", "-ERR value is not an integer or out of range"),
        ("SCRIPT DEBUG yes", "-ERR there is no debugger of scripts here"),
    ] {
        cluster.check(client, words, error);
    }
}

/// Takes a job from one list, notes it in a hash that only the script knows of, and adds it to another list.
const MOVE_JOB: &str = "
    local job = redis.call('lpop', KEYS[1])
    if not job then return redis.status_reply('EMPTY') end
    local ok = redis.pcall('incr', KEYS[3])
    redis.call('hset', ARGV[1] .. job, 'moved', 'yes', 'error', tostring(ok.err ~= nil))
    return {job, redis.call('rpush', KEYS[2], job), redis.call('hget', ARGV[1] .. job, 'error')}";

#[test]
fn keys_may_be_anywhere_and_need_not_be_named() {
    for seed in 0..4 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let [from, to, text] = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
        for node in 0..3 {
            let client = cluster.connect(node);
            cluster.check(client, &format!("SET {text} words"), "OK");
            cluster.check(client, &format!("RPUSH {from} 1 2 3"), "(3)");
            for job in 1..=3 {
                let reply = eval(&mut cluster, client, MOVE_JOB, &[&from, &to, &text, "|", "job:"]);
                assert_eq!(reply, format!("[\"{job}\" ({job}) \"true\"]"), "seed {seed}");
                cluster.check(client, &format!("HGET job:{job} moved"), "\"yes\"");
            }
            let reply = eval(&mut cluster, client, MOVE_JOB, &[&from, &to, &text, "|", "job:"]);
            assert_eq!(reply, "EMPTY");
            let all =
                "local n = 0; for i = 1, 20 do n = n + redis.call('incr', 'undeclared' .. i) end; return n";
            assert_eq!(eval(&mut cluster, client, all, &[]), format!("({})", 20 * (node + 1)));
            cluster.check(client, &format!("DEL {from} {to}"), "(1)");
        }
    }
}

#[test]
fn a_suspended_script_resumes_where_it_stopped() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for number in 0..40 {
        cluster.check(client, &format!("SET job:{number} x"), "OK");
    }
    // Not the same twice: run anew it would call something else.
    let script = "local found = redis.call('keys', ARGV[1]) \
                  for place = #found, 2, -1 do \
                      local other = math.random(place) found[place], found[other] = found[other], found[place] \
                  end \
                  local before = tonumber(redis.call('time')[2]) \
                  for _, key in ipairs(found) do \
                      local ok = pcall(redis.call, 'del', key) \
                      if not ok then return key end \
                  end \
                  redis.call('set', 'seen', before) return #found";
    cluster.send_words(client, &[b"EVAL", script.as_bytes(), b"0", b"job:*"]);
    assert_eq!(text(&cluster.wait(client)), "(40)");
    cluster.check(client, "DBSIZE", "(1)");
}

#[test]
fn a_script_over_several_nodes_is_isolated() {
    for seed in 0..6 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let [a, b, _] = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
        let clients: Vec<ClientId> = (0..6).map(|number| cluster.connect(number % 3)).collect();
        let script = "redis.call('decr', KEYS[1]); redis.call('incr', KEYS[2]); \
                      return redis.call('get', KEYS[1]) + redis.call('get', KEYS[2])";
        for _ in 0..10 {
            for (number, client) in clients.iter().enumerate() {
                if number % 2 == 0 {
                    cluster
                        .send_words(*client, &[b"EVAL", script.as_bytes(), b"2", a.as_bytes(), b.as_bytes()]);
                } else {
                    cluster.send_words(*client, &[b"INCRBY", a.as_bytes(), b"0"]);
                }
            }
            for (number, client) in clients.iter().enumerate() {
                let reply = text(&cluster.wait(*client));
                assert!(number % 2 == 1 || reply == "(0)", "seed {seed}: {reply}");
            }
        }
        cluster.check(clients[0], &format!("MGET {a} {b}"), "[\"-30\" \"30\"]");
    }
}

#[test]
fn key_names_may_be_computed_after_a_write() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    // As RQ empties a queue.
    let script = "while true do local job = redis.call('lpop', KEYS[1]); if not job then return 'done' end; \
                  redis.call('del', 'job:' .. job) end";
    for queue in 0..8 {
        for job in 0..5 {
            cluster.check(client, &format!("SET job:{job} x"), "OK");
            cluster.check(client, &format!("RPUSH queue{queue} {job}"), &format!("({})", job + 1));
        }
        assert_eq!(eval(&mut cluster, client, script, &[&format!("queue{queue}")]), "\"done\"");
        cluster.check(client, "EXISTS job:0 job:1 job:2 job:3 job:4", "(0)");
    }
}

#[test]
fn a_script_may_ask_about_the_partitions_that_it_holds() {
    for workers in [1, 2] {
        let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, workers, ..Setup::default() });
        let client = cluster.connect(0);
        let slot = stdx::crc16::slot_of(b"k").0.to_string();
        let script = "redis.call('set', KEYS[1], 'v'); return redis.call(unpack(ARGV))";
        for (command, expected) in [
            (&["info", "keyspace"][..], "keys=1,"),
            (&["cluster", "info"], "cluster_state:ok"),
            (&["cluster", "countkeysinslot", &slot], "(1)"),
            (&["cluster", "getkeysinslot", &slot, "9"], "[\"k\"]"),
            (&["memory", "stats"], "keys.count"),
            (&["wait", "0", "0"], "(0)"),
        ] {
            let words: Vec<&str> = ["k", "|"].iter().chain(command).copied().collect();
            let answer = eval(&mut cluster, client, script, &words);
            assert!(answer.contains(expected), "{command:?}: {answer}");
        }
    }
}
