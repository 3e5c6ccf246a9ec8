//! Every command of the table on a large compressed value, against the same on a plain one.
//!
//! The reply must be equal. The cost beyond that of the plain value is the work of the codec, which is counted: over
//! many calls it may be that of a few, plus that of the bytes that the command returns or logs.

#[path = "../../../node/tests/harness/example.rs"]
mod example;

use commands::table;
use commands::{Access, Args, Command, ReadCtx, Run, WriteCtx};
use effect::RecordBuilder;
use protocol::{Reply, Version};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{PartitionId, Wall};
use store::Partition;
use store::compression::{Compressor, Reuse, Writes, codec_bytes};

const NOW: Wall = Wall(4_000_000_000_000);
const CALLS: u64 = 30;
/// A value is plain after two uses. The second may be followed by a change, and each step has its codec.
const RECODINGS_MAX: u64 = 5;
/// The most memory of one of the values.
const VALUE_BYTES: u64 = 32 * 1024;

/// Commands that write a large value of each type that is compressed.
fn values() -> Vec<Vec<String>> {
    let words = |line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let fields = |value: &str| (0..200).map(|field| format!(" {field} {value}")).collect::<String>();
    let members = (0..300).map(|member| format!(r#""member{member}":[1,2,3]"#)).collect::<Vec<_>>().join(",");
    vec![
        words(format!("SET k {}", "compressible".repeat(2_500))),
        words(format!("HSET k{}", fields("123456789012345"))),
        words(format!("HSET k{} long {}", fields("1"), "x".repeat(100))),
        words(format!("HSETEX k EX 1000 FIELDS 200{}", fields("1"))),
        words(format!("JSON.SET k $ {{{members}}}")),
        words(format!("PFADD k{}", (0..4_000).map(|it| format!(" {it}")).collect::<String>())),
    ]
}

struct Node {
    store: Partition,
    compressor: Arc<Compressor>,
    logged_bytes: u64,
}

impl Node {
    /// With a compressed value under each key if it `compresses`. Values that are used in part have room to be plain.
    fn new(compresses: bool, value: &[String], keys: &[&String]) -> Node {
        let mut node = Node { store: Partition::new(1), compressor: Arc::default(), logged_bytes: 0 };
        node.store.set_compressor(compresses.then_some(&node.compressor), PartitionId(0));
        let store = Arc::clone(node.compressor.of(0));
        store.set_writes(Writes::Compressed);
        store.value_bytes_min.store(48, Relaxed);
        for key in keys {
            node.run(&[&value[..1], &[(*key).clone()], &value[2..]].concat());
        }
        assert_eq!(
            node.store.compressed_totals(0).keys,
            if compresses { keys.len() as u64 } else { 0 },
            "{}",
            value[0]
        );
        store.set_hot_bytes_max(Reuse::Part, u64::MAX / 2);
        node.logged_bytes = 0;
        node
    }

    fn run(&mut self, words: &[String]) -> Vec<u8> {
        let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        let (args, mut out) = (Args::new(&words), Vec::new());
        let (record, touched) = (&mut RecordBuilder::new(), &mut Vec::new());
        let accesses =
            &mut [Access { id: PartitionId(0), store: &mut self.store, record, touched, log: true }];
        let reply = &mut Reply::new(&mut out, Version::Resp2);
        match handler_of(commands::find(args).expect("it is in the table")) {
            Some(Run::Read(read)) => read(&mut ReadCtx::new(0, NOW, 1, accesses), args, reply),
            Some(Run::Write(write)) => write(&mut WriteCtx::new(0, NOW, 1, accesses), args, reply),
            _ => unreachable!("only commands on keys are run"),
        }
        self.logged_bytes += record.bytes().len() as u64;
        self.compressor
            .pending()
            .take_hot()
            .into_iter()
            .for_each(|(id, reuse)| self.store.make_plain(id, reuse));
        out
    }
}

fn handler_of(command: &'static Command) -> Option<&'static Run> {
    match &command.run {
        run @ (Run::Read(_) | Run::Write(_)) => Some(run),
        Run::Fanout { local, .. } => Some(local),
        Run::Blocking(blocking) => Some(&blocking.attempt),
        _ => None,
    }
}

/// The commands that cost too much or answer otherwise, and how many have met a compressed value.
fn findings() -> (Vec<String>, usize) {
    let (mut findings, mut met) = (Vec::new(), 0);
    for command in table::all().iter().filter(|it| handler_of(it).is_some()) {
        let words = example::words_of(command, "key");
        let keys: Vec<&String> = words.iter().filter(|word| word.starts_with("key")).collect();
        for value in values().iter().filter(|_| !keys.is_empty()) {
            let [mut ours, mut plain] = [true, false].map(|compresses| Node::new(compresses, value, &keys));
            let (before, mut reply_bytes) = (codec_bytes(), 0);
            for _ in 0..CALLS {
                let (reply, expected) = (ours.run(&words), plain.run(&words));
                reply_bytes += reply.len() as u64;
                // A table that is rebuilt has another order, and memory is what compression changes.
                let sorted = |mut bytes: Vec<u8>| {
                    bytes.sort_unstable();
                    bytes
                };
                let may_differ = ["memory|usage", "dump", "hrandfield", "hscan"].contains(&command.name);
                if !may_differ && sorted(reply) != sorted(expected) {
                    findings.push(format!("{} answers otherwise after {}", command.name, value[0]));
                }
            }
            let cost = codec_bytes() - before;
            met += usize::from(cost > 0);
            if cost > RECODINGS_MAX * VALUE_BYTES * keys.len() as u64 + reply_bytes + ours.logged_bytes {
                findings.push(format!("{} recodes {cost} bytes after {}", command.name, value[0]));
            }
        }
    }
    findings.dedup();
    (findings, met)
}

#[test]
fn every_command_answers_alike_and_soon_costs_the_same() {
    stdx::planted::guards_against(&["keep-parts-compressed"], || {
        let (findings, met) = findings();
        assert!(findings.is_empty() && met > 200, "{met} met\n{}", findings.join("\n"));
    });
}

#[test]
fn lengths_types_and_times_need_no_codec() {
    for value in values() {
        let mut node = Node::new(true, &value, &[&"k".to_owned()]);
        let before = codec_bytes();
        for line in [
            "STRLEN k",
            "HLEN k",
            "TYPE k",
            "OBJECT ENCODING k",
            "EXPIRE k 100",
            "TTL k",
            "EXISTS k",
            "DEL k",
        ] {
            node.run(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
            assert_eq!(codec_bytes(), before, "{line} after {}", value[0]);
        }
    }
}
