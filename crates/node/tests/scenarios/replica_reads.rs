//! Rule 20: what in-sync replicas answer, and what they forward.

mod eviction;
mod leases;
mod nearby;
mod order;

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use node::stats::Counter;
use std::time::Duration;
use stdx::Wall;
use stdx::planted::guards_against;

/// Enough for any message that is not held up, and far less than a read lease.
const MOMENT: Duration = Duration::from_millis(30);

/// A key with the value `old` on node 0, and a client there and at a replica.
struct Scene {
    cluster: Cluster,
    key: String,
    replica: usize,
    third: usize,
    writer: ClientId,
    reader: ClientId,
}

impl Scene {
    fn new(setup: Setup) -> Scene {
        let mut cluster = Cluster::settled(setup);
        let key = cluster.key_on(0, "key");
        let replica = cluster.replicas_of(&key)[0];
        let (writer, reader) = (cluster.connect(0), cluster.connect(replica));
        cluster.check(writer, &format!("SET {key} old"), "OK");
        Scene { cluster, key, replica, third: 3 - replica, writer, reader }
    }

    /// One in which the replica has a lease.
    fn leased(setup: Setup) -> Scene {
        let mut scene = Scene::new(setup);
        assert!(scene.comes_to_answer("GET $"), "the replica gets a lease");
        scene
    }

    /// Sends a command in which `$` stands for the key.
    fn send(&mut self, client: ClientId, command: &str) {
        self.cluster.send(client, &command.replace('$', &self.key));
    }

    fn call(&mut self, client: ClientId, command: &str) -> String {
        self.send(client, command);
        text(&self.cluster.wait(client))
    }

    /// The reader's reply, and whether the replica gave it.
    fn read(&mut self, command: &str) -> (String, bool) {
        let count = |it: &Scene| it.cluster.nodes[it.replica].shared.stats().total(Counter::ReplicaReads);
        let before = count(self);
        (self.call(self.reader, command), count(self) > before)
    }

    /// Whether the replica answers a command that is repeated for long enough to get a lease.
    fn comes_to_answer(&mut self, command: &str) -> bool {
        (0..5).any(|_| {
            self.read(command).1 || {
                self.cluster.run(MOMENT);
                false
            }
        })
    }

    /// Whether a client gets no reply for a moment.
    fn waits(&mut self, client: ClientId) -> bool {
        self.cluster.run(MOMENT);
        self.cluster.reply(client).is_none()
    }

    /// A key of this primary whose only replica is that node.
    fn key_at(&self, primary: usize, replica: usize) -> String {
        let mut keys = (0..1_000).map(|number| format!("other{number}"));
        keys.find(|key| self.cluster.primary_of(key) == primary && self.cluster.replicas_of(key) == [replica])
            .expect("every pair of nodes shares a partition")
    }
}

#[test]
fn a_replica_answers_reads_of_content_as_its_primary_does() {
    let mut scene = Scene::leased(Setup::default());
    let own = scene.cluster.key_on(scene.replica, "own");
    for write in
        ["HSET {$}h f v", "HEXPIRE {$}h 100 FIELDS 1 f", "RPUSH {$}l a b", "ZADD {$}z 1 a", "EXPIRE $ 100"]
    {
        scene.call(scene.writer, write);
    }
    let several = format!("MGET $ {own} {{$}}l $");
    let reads =
        ["GET $", "GET {$}none", "GET {$}l", "EXISTS $", "HGET {$}h f", "HGETALL {$}h", "LRANGE {$}l 0 -1"];
    for command in reads.into_iter().chain(["ZSCORE {$}z a", "MGET $", &several]) {
        assert!(scene.comes_to_answer(command), "{command}");
        assert_eq!(scene.read(command), (scene.call(scene.writer, command), true), "{command}");
    }
    for command in ["TTL $", "HTTL {$}h FIELDS 1 f", "OBJECT IDLETIME $", "ZRANDMEMBER {$}z", "CACHE.GET $"] {
        assert!(scene.comes_to_answer("GET $") && !scene.read(command).1, "{command}");
    }
    let info = scene.read("INFO hypercache").0;
    assert!(info.contains("replica_reads:") && !info.contains("replica_reads:0"), "{info}");
}

#[test]
fn no_replica_answers_where_that_is_off_or_unsafe() {
    let usual = Setup { copies: 3, ..Setup::default() };
    let hasty = (0..3).map(|node| Setup { hasty: Some(node), ..usual });
    for setup in hasty.chain([Setup { replica_reads: false, ..usual }]) {
        assert!(!Scene::new(setup).comes_to_answer("GET $"));
    }
    for command in ["CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST", "CONFIG SET notify-keyspace-events Km"]
    {
        let mut scene = Scene::leased(usual);
        assert_eq!(scene.call(scene.reader, command), "OK");
        scene.cluster.run(MOMENT);
        assert!(!scene.comes_to_answer("GET $"), "{command}");
    }
}

#[test]
fn a_write_is_announced_only_when_the_replicas_that_answer_have_it() {
    guards_against(&["announce-an-unconfirmed-write"], || {
        for listen in [
            ["HELLO 3", "CLIENT TRACKING ON BCAST"],
            ["CONFIG SET notify-keyspace-events KEA", "SUBSCRIBE __keyspace@0__:$"],
        ] {
            for write in ["SET $ new", "DEL $", "MSET $ new @ v", "EVAL redis.call('set',KEYS[1],1) 1 $"] {
                let mut scene = Scene::new(Setup::default());
                let listener = scene.cluster.connect(scene.third);
                for command in listen {
                    scene.call(listener, command);
                }
                assert!(scene.waits(listener) && scene.comes_to_answer("GET $"), "{listen:?}");
                scene.cluster.net.stall(0, scene.replica, true);
                scene.send(scene.writer, &write.replace('@', &scene.key_at(0, scene.replica)));
                assert!(scene.waits(listener), "{listen:?}, {write}");
                scene.cluster.net.stall(0, scene.replica, false);
                assert!(!scene.waits(listener), "{listen:?}, {write}");
                assert_ne!(scene.read("GET $").0, "\"old\"");
            }
        }
    });
}

#[test]
fn a_writer_gets_its_invalidation_no_later_than_its_reply() {
    for seed in 0..9 {
        let mut scene = Scene::new(Setup { seed, ..Setup::default() });
        let client = scene.cluster.connect(seed as usize % 3);
        for command in ["HELLO 3", "CLIENT TRACKING ON", "GET $"] {
            scene.call(client, command);
        }
        assert!(scene.comes_to_answer("GET $"));
        assert!(scene.call(client, "SET $ new").contains("invalidate"), "seed {seed}");
    }
}

#[test]
fn a_replica_does_not_show_what_another_lacks() {
    guards_against(&["read-unconfirmed-at-a-replica"], || {
        for (write, after) in [("SET $ new", "\"new\""), ("DEL $", "nil"), ("DELPREFIX $", "nil")] {
            let mut scene = Scene::leased(Setup { copies: 3, ..Setup::default() });
            scene.cluster.net.stall(0, scene.third, true);
            scene.send(scene.writer, write);
            assert!(scene.waits(scene.writer));
            scene.send(scene.reader, "GET $");
            assert!(scene.waits(scene.reader), "{write}");
            scene.cluster.net.stall(0, scene.third, false);
            assert_eq!(text(&scene.cluster.wait(scene.reader)), after);
        }
    });
}

#[test]
fn a_transaction_is_visible_before_its_commit_record_arrives() {
    guards_against(&["read-past-a-prepare"], || {
        let mut scene = Scene::leased(Setup::default());
        let several = format!("MSET $ new {} new", scene.cluster.key_on(scene.third, "other"));
        for (write, after) in
            [(&*several, "\"new\""), ("SWAPDB 0 1", "nil"), ("SWAPDB 0 1", "\"new\""), ("FLUSHALL", "nil")]
        {
            assert!(scene.comes_to_answer("GET $"));
            assert_eq!(scene.call(scene.writer, write), "OK");
            assert_eq!(scene.read("GET $").0, after, "{write}");
        }
    });
}

#[test]
fn the_primary_decides_about_keys_and_fields_that_expire_soon() {
    guards_against(&["expire-by-the-replicas-clock"], || {
        let mut scene = Scene::leased(Setup::default());
        scene.call(scene.writer, "PEXPIRE $ 500");
        assert!(!scene.comes_to_answer("GET $"));
        scene.call(scene.writer, "HSET {$}h f v g w");
        scene.call(scene.writer, "HPEXPIRE {$}h 500 FIELDS 1 f");
        assert!(!scene.comes_to_answer("HLEN {$}h"));
    });
}

#[test]
fn a_key_that_a_step_of_the_clock_has_expired_is_not_found_at_a_replica_afterwards() {
    for (read, reply) in
        [("GET $", "nil"), ("KEYS $", "[]"), ("EVAL_RO return(redis.call('GET',KEYS[1])) 1 $", "nil")]
    {
        let mut scene = Scene::leased(Setup::default());
        scene.call(scene.writer, "EXPIRE $ 100");
        // Nothing is removed during a pause, so the replica keeps the key.
        scene.call(scene.writer, "CLIENT PAUSE 900000 WRITE");
        scene.cluster.clock.set_wall(Wall(scene.cluster.clock.wall().0 + 200_000));
        let end = scene.cluster.now() + Duration::from_millis(650);
        assert_eq!(scene.call(scene.writer, read), reply);
        assert_eq!(scene.read("GET $").0, "nil");
        assert!(scene.cluster.now() < end, "{read} waits only for the lease");
    }
}

#[test]
fn a_key_that_is_written_after_a_step_of_the_clock_has_its_whole_ttl() {
    let mut scene = Scene::leased(Setup::default());
    scene.call(scene.writer, "EXPIRE $ 100");
    scene.cluster.clock.set_wall(Wall(scene.cluster.clock.wall().0 + 200_000));
    let end = scene.cluster.now() + Duration::from_millis(650);
    scene.call(scene.writer, "SET {$}lock v NX EX 100");
    while scene.read("GET $").0 != "nil" {
        assert!(scene.cluster.now() < end, "reads must not renew the lease");
    }
    scene.cluster.run(Duration::from_secs(1));
    assert_eq!(scene.call(scene.writer, "TTL {$}lock"), "(99)");
}
