//! A large value of every type.

use harness::Result;
use harness::resp_client::{Reply, RespClient, encode};

/// Elements of one command.
const BATCH: u64 = 2_000;

pub(super) struct Type {
    pub(super) name: &'static str,
    /// The groups of its commands. A command of no type's group runs on all.
    pub(super) groups: &'static [&'static str],
    /// The command that creates it with so many bytes, if one is needed.
    create: fn(u64) -> String,
    /// The command that adds elements, and its arguments for the one with this number.
    add: &'static str,
    arguments: fn(u64) -> Vec<String>,
}

const PLAIN: Type = Type {
    name: "",
    groups: &[],
    create: |_| "TYPE KEY".into(),
    add: "",
    arguments: |number| vec![element(number)],
};

pub(super) const TYPES: &[Type] = &[
    Type {
        name: "hash",
        groups: &["hash"],
        add: "HSET KEY",
        arguments: |number| vec![element(number), "1".into()],
        ..PLAIN
    },
    Type {
        name: "string",
        groups: &["string", "bitmap", "hyperloglog"],
        create: |bytes| format!("SETRANGE KEY {bytes} x"),
        add: "BITFIELD KEY",
        arguments: |number| vec!["SET".into(), "u8".into(), format!("#{}", number * 4_096), "1".into()],
    },
    Type { name: "list", groups: &["list"], add: "RPUSH KEY", ..PLAIN },
    Type { name: "set", groups: &["set"], add: "SADD KEY", ..PLAIN },
    Type {
        name: "zset",
        groups: &["sorted-set", "geo"],
        add: "ZADD KEY",
        arguments: |number| vec![(3_377_822_707_026_402 + number).to_string(), element(number)],
        ..PLAIN
    },
    Type {
        name: "stream",
        groups: &["stream"],
        create: |_| "XGROUP CREATE KEY group 0 MKSTREAM".into(),
        add: "XADD KEY *",
        arguments: |number| vec!["field".into(), element(number).repeat(4)],
    },
    Type {
        name: "json",
        groups: &["json"],
        create: |_| "JSON.SET KEY $ []".into(),
        add: "JSON.ARRAPPEND KEY $",
        arguments: |number| vec![format!("{{\"id\":{number},\"name\":\"{}\"}}", element(number))],
    },
    Type {
        name: "bloom",
        groups: &["bf"],
        create: |bytes| format!("BF.RESERVE KEY 0.01 {}", bytes * 73 / 100),
        add: "BF.MADD KEY",
        ..PLAIN
    },
    Type {
        name: "cuckoo",
        groups: &["cf"],
        create: |bytes| format!("CF.RESERVE KEY {}", bytes * 85 / 100),
        add: "CF.INSERT KEY ITEMS",
        ..PLAIN
    },
];

pub(super) fn element(number: u64) -> String {
    format!("{number:080}")
}

/// The memory of a key; 0 if it is missing.
pub(super) fn bytes_of(client: &mut RespClient, key: &str) -> Result<u64> {
    match client.command(&["MEMORY", "USAGE", key])? {
        Reply::Integer(bytes) => Ok(bytes.unsigned_abs()),
        Reply::Nil => Ok(0),
        other => Err(format!("MEMORY USAGE: {other:?}").into()),
    }
}

impl Type {
    /// Makes the key a value of so many bytes, and returns the number of its elements.
    pub(super) fn fill(&self, client: &mut RespClient, key: &str, bytes: u64) -> Result<u64> {
        let words = |line: &str| line.split(' ').map(|word| word.replace("KEY", key)).collect::<Vec<_>>();
        run(client, &[words("DEL KEY"), words(&(self.create)(bytes))])?;
        // A string or filter has its size at once, and gets an element for each page, to make it resident.
        let len_max = if bytes_of(client, key)? > bytes / 2 { bytes / 4_096 } else { u64::MAX };
        let mut len = 0;
        while len < len_max && (len_max < u64::MAX || bytes_of(client, key)? < bytes) {
            let elements: Vec<_> = (len..len_max.min(len + BATCH)).map(self.arguments).collect();
            let together = if self.name == "stream" { 1 } else { elements.len() };
            let commands: Vec<_> =
                elements.chunks(together).map(|some| [words(self.add), some.concat()].concat()).collect();
            run(client, &commands)?;
            len += elements.len() as u64;
        }
        Ok(len)
    }
}

fn run(client: &mut RespClient, commands: &[Vec<String>]) -> Result<()> {
    let mut requests = Vec::new();
    commands.iter().for_each(|words| encode(words, &mut requests));
    client.pipeline(&requests, commands.len()).map(drop)
}
