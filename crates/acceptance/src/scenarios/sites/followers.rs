//! Every kind of write reaches every kind of follower, in the stream and in a full sync.

use super::contents::await_equal;
use super::{connect, entrance, expect, follow, full_syncs, run, start_peer};
use crate::differential::random_commands;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use harness::servers::Target;
use std::net::SocketAddr;

/// Keys of every type that a Redis holds, and changes of them.
pub(super) const COMMON: [&str; 2] = [
    "SET s v EX 9000;RPUSH l a b c d;SADD set a;ZADD z 1.5 a;HSET h a 1 b 2;HEXPIRE h 9000 FIELDS 1 a;XADD x * a 1;XGROUP CREATE x g 0;\
     SET t1 v TAGS 1 t;SET t2 v TAGS 1 t;SET p:1 v;SETRANGE large 3000000 x",
    "APPEND s w;LINSERT l BEFORE c x;LREM l 1 b;SADD set b;ZINCRBY z 1 a;HEXPIRE h 8000 FIELDS 1 b;XREADGROUP GROUP g c STREAMS x >;\
     TAG.INVALIDATE t;DELPREFIX p:;RENAME large moved;SET brief v PX 50",
];
/// The same for the other types.
pub(super) const OWN: [&str; 2] = [
    "JSON.SET j $ {\"a\":[1]};JSON.ARRAPPEND j $.a 2;BF.ADD bloom a;CF.ADD cuckoo a",
    "JSON.ARRAPPEND j $.a 3;JSON.SET j $.b true;BF.ADD bloom b;CF.ADD cuckoo b;CF.DEL cuckoo a",
];

pub(crate) fn run_all(context: &Context) -> Result<Report> {
    let (Ok(redis), Ok(valkey)) = (Target::redis_8(&context.root), Target::valkey(&context.root)) else {
        return Ok(Report::skipped("Redis and Valkey are not installed"));
    };
    let source = Cluster::formed(&context.binary, &Options::nodes(3).flag("--partitions", "32"))?;
    let standby = Cluster::formed(&context.binary, &Options::nodes(2).flag("--partitions", "16"))?;
    let (ours, theirs, mut report) = (entrance(&source), entrance(&standby), Report::default());
    report.require_ok("a wrong source is named, and deletes nothing", refuse_wrong_sources(ours, theirs));
    for (target, left_out) in
        [(&redis, &[][..]), (&valkey, &["XNACK", "XCFGSET", "XIDMPRECORD", "IDMP", "IDMPAUTO"][..])]
    {
        let replica = start_peer(target)?;
        run(ours, &format!("FLUSHALL;{}", COMMON[0]))?;
        follow(replica.address, ours).and_then(|()| follow(theirs, ours))?;
        expect(ours, "CLIENT KILL TYPE replica", "2")?;
        run(ours, COMMON[1])?;
        report.require_ok(
            &format!("{} and the standby have all", target.name),
            compare_programs(context, [ours; 2], &[theirs, replica.address], left_out),
        );
    }
    report.require_ok("what Redis cannot hold is named", name_what_redis_lacks(ours));
    report.require_ok("stores, tags, users and functions come along", follow_metadata(ours, theirs));
    report.exactly("full syncs of the standby", full_syncs(&standby)?, 1);

    let primary = start_peer(&redis)?;
    run(primary.address, "SET extended v PX 1500;RPUSH l a")?;
    follow(theirs, primary.address)?;
    // The keys expire at the standby while its link is down. Some of those of one command are on different nodes.
    let each = |line: &str| (0..8).map(|it| line.replace('#', &it.to_string())).collect::<Vec<_>>().join(";");
    run(primary.address, &each("SETRANGE large# 3000000 v"))?;
    run(primary.address, "SET arrived v")?;
    expect(theirs, "GET arrived", "v")?;
    run(primary.address, &each("PEXPIRE large# 1000;SET from# v PX 1000;SET emptied# v PX 1000"))?;
    run(primary.address, &each("RPUSH list# a b;PEXPIRE list# 1000;SADD set# a b;PEXPIRE set# 1000"))?;
    run(
        primary.address,
        "SET extended v PX 1000;WAIT 1 900;ACL SETUSER default -psync;CLIENT KILL TYPE replica;APPEND extended w;PERSIST extended",
    )?;
    run(primary.address, &each("COPY from# to#;PERSIST to#;SUNIONSTORE emptied# none;SADD emptied# a"))?;
    run(
        primary.address,
        &each("LMOVE list# taken# LEFT LEFT;SMOVE set# moved# a;RENAME large# kept#;PERSIST kept#"),
    )?;
    expect(theirs, "GET extended", "nil")?;
    run(primary.address, "ACL SETUSER default +psync")?;
    // Redis does not replicate all, such as the consumer of an empty XCLAIM. So its own replica is the model.
    let model = start_peer(&redis)?;
    follow(model.address, primary.address)?;
    report.require_ok(
        "a standby of Redis has all",
        compare_programs(context, [primary.address, model.address], &[theirs], &[]),
    );
    report.exactly("full syncs, with the one from Redis", full_syncs(&standby)?, 2);
    run(primary.address, "SET last 41")?;
    report.exactly(
        "the last write, after the promotion",
        run(theirs, "REPLICAOF NO ONE;INCR last")?.parse()?,
        42,
    );
    Ok(report)
}

fn compare_programs(
    context: &Context,
    [source, model]: [SocketAddr; 2],
    followers: &[SocketAddr],
    left_out: &[&str],
) -> Result<()> {
    let compare = || {
        followers.iter().enumerate().try_for_each(|(at, it)| {
            await_equal(model, *it).map(drop).map_err(|error| format!("follower {at}: {error}"))
        })
    };
    compare()?;
    for seed in (0..context.rounds(200, 20)).map(|it| context.seed.wrapping_add(it)) {
        let mut client = connect(source)?;
        client.command(&["FLUSHALL"])?;
        let is_left_out = |word: &Vec<u8>| left_out.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
        for words in
            random_commands(seed, &context.families).iter().filter(|words| !words.iter().any(is_left_out))
        {
            client.command(words)?;
        }
        if model != source {
            run(source, &format!("SET seed {seed}"))?;
            expect(model, "GET seed", &seed.to_string())?;
        }
        compare().map_err(|error| format!("seed {seed}: {error}"))?;
    }
    Ok(())
}

fn refuse_wrong_sources(source: SocketAddr, standby: SocketAddr) -> Result<()> {
    let closed = harness::ports::free_ports(1)?[0];
    run(standby, "SET own v")?;
    let mut blocked = connect(standby)?;
    blocked.send(b"BLPOP a b c 0\r\n")?;
    expect(standby, "INFO clients", "blocked_clients:1")?;
    expect(standby, &format!("REPLICAOF localhost {}", standby.port()), "cannot follow itself")?;
    expect(standby, &format!("REPLICAOF 127.1 {};INFO replication", standby.port()), "cannot follow itself")?;
    expect(
        standby,
        &format!("REPLICAOF 127.0.0.1 {closed};INFO replication"),
        &format!("cannot connect to 127.0.0.1:{closed}"),
    )?;
    run(source, "ACL SETUSER site on >right +ping +info +cluster|nodes +replconf +psync +acl|list")?;
    run(
        standby,
        &format!("CONFIG SET masteruser site masterauth wrong;REPLICAOF 127.0.0.1 {}", source.port()),
    )?;
    expect(standby, "INFO replication", "WRONGPASS")?;
    if !super::text(&blocked.receive()?).starts_with("-UNBLOCKED") {
        return Err("a blocked client is not told".into());
    }
    expect(standby, "SET own w", "READONLY")?;
    expect(standby, "REPLICAOF NO ONE;APPEND own w;MGET own", "[vw]")?;
    run(standby, "CONFIG SET masterauth right").map(drop)
}

fn name_what_redis_lacks(source: SocketAddr) -> Result<()> {
    for (write, named) in [
        ("BF.ADD seen a", "\"seen\" in database 0 is a Bloom"),
        ("JSON.SET doc $ 1", "repl-redis-json"),
        ("STORE CREATE high DB 40;SELECT high;SET k v", "`databases 41`"),
    ] {
        run(source, &format!("FLUSHALL;{write}"))?;
        expect(source, "REPLCONF capa eof;PSYNC ? -1", named)?;
    }
    Ok(())
}

fn follow_metadata(source: SocketAddr, standby: SocketAddr) -> Result<()> {
    run(source, &OWN.join(";"))?;
    await_equal(source, standby)?;
    run(
        source,
        "ACL SETUSER app on >pw ~* +@all;STORE CREATE pages TTL 9000;SELECT pages;SET page v TAGS 1 t",
    )?;
    run(source, "PLACEMENT SET jobs: 1;SET jobs:mail:1 queued")?;
    expect(standby, "PLACEMENT LIST", "jobs:")?;
    expect(standby, "GET jobs:mail:1", "queued")?;
    expect(standby, "PLACEMENT DEL bull:", "READONLY")?;
    let library = "#!lua name=lib\nredis.register_function{function_name='seven',callback=function() return 7007 end,flags={'no-writes'}}";
    connect(source)?.command(&["FUNCTION", "LOAD", library])?;
    expect(standby, "AUTH app pw;FCALL seven 0", "7007")?;
    expect(standby, "SELECT pages;PEXPIRETIME page", &run(source, "SELECT pages;PEXPIRETIME page")?)?;
    expect(standby, "EVAL return(redis.call('DEL','j')) 0", "READONLY")?;
    expect(standby, "STORE DROP pages", "READONLY")?;
    run(source, "ACL DELUSER app;STORE DROP high;SET after dropping")?;
    for (lines, wanted) in [
        ("AUTH app pw", "WRONGPASS"),
        ("SELECT high", "ERR"),
        ("GET after", "dropping"),
        ("REPLICAOF NO ONE;SELECT pages;TAG.INVALIDATE t;GET page", "nil"),
    ] {
        expect(standby, lines, wanted)?;
    }
    connect(standby)?.command(&["CONFIG", "SET", "masteruser", "", "masterauth", ""])?;
    Ok(())
}
