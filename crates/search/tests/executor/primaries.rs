//! An index with its keys, and requests on it as a cluster runs them.

use protocol::{Reply, Value, Version};
use search::{
    Context, Cursor, Document, Extracted, Index, Keys, Merge, Pace, Partial, Request, Scalar, Schema, Share,
};
use search::{Result, finish};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use stdx::{PartitionId, Wall};

const PARTITIONS: usize = 4;

#[derive(Clone, Default)]
pub(crate) struct Hash(pub(crate) BTreeMap<String, Vec<u8>>);

impl Document for Hash {
    fn scalars(&self, path: &str, visit: &mut dyn FnMut(Scalar<'_>)) -> Result<()> {
        self.0.get(path).into_iter().for_each(|value| visit(Scalar::Text(value)));
        Ok(())
    }

    fn text(&self, path: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(path).cloned())
    }

    fn whole(&self, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        self.0.iter().for_each(|(name, value)| visit(name.as_bytes(), value));
        Ok(())
    }

    fn due_at(&self) -> Option<Wall> {
        None
    }
}

#[derive(Default)]
pub(crate) struct Hashes {
    pub(crate) all: BTreeMap<Vec<u8>, Hash>,
    pub(crate) reads: AtomicUsize,
}

impl Keys for Hashes {
    fn read(&self, _: PartitionId, key: &[u8], _: bool, visit: &mut dyn FnMut(&dyn Document)) {
        self.reads.fetch_add(1, Relaxed);
        self.all.get(key).into_iter().for_each(|hash| visit(hash));
    }

    fn is_restricted(&self) -> bool {
        false
    }

    fn allows(&self, _: &[u8]) -> bool {
        true
    }
}

pub(crate) struct Primaries {
    schema: Arc<Schema>,
    pub(crate) index: Index,
    pub(crate) keys: Hashes,
    pub(crate) bytes_max: usize,
    pub(crate) room_bytes: usize,
    /// Those of the last request.
    pub(crate) slices: usize,
}

/// Split at blanks, except between backticks.
pub(crate) fn words(line: &str) -> Vec<Vec<u8>> {
    let pieces = line.split('`').enumerate();
    pieces
        .flat_map(|(nth, it)| if nth % 2 == 1 { vec![it] } else { it.split_whitespace().collect() })
        .map(Vec::from)
        .collect()
}

fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

/// From names and values in turns.
pub(crate) fn hash(fields: &str) -> Hash {
    Hash(
        words(fields)
            .as_chunks()
            .0
            .iter()
            .map(|[name, value]| (String::from_utf8_lossy(name).into(), value.clone()))
            .collect(),
    )
}

impl Primaries {
    pub(crate) fn new(definition: &str) -> Primaries {
        let schema = Arc::new(Schema::parse(&slices(&words(definition))).unwrap());
        Primaries {
            index: Index::new(Arc::clone(&schema), 1),
            schema,
            keys: Hashes::default(),
            bytes_max: 64 << 20,
            room_bytes: usize::MAX,
            slices: 0,
        }
    }

    pub(crate) fn with(definition: &str, keys: &[(&str, &str)]) -> Primaries {
        let mut primaries = Primaries::new(definition);
        keys.iter().for_each(|(key, fields)| primaries.set(key, Some(hash(fields))));
        primaries
    }

    pub(crate) fn set(&mut self, key: &str, hash: Option<Hash>) {
        while self.index.is_batch_full() && !self.index.flush(stdx::Wall(0)) {}
        let partition = PartitionId((stdx::hash::hash64(0, key.as_bytes()) % PARTITIONS as u64) as u16);
        self.index.update(
            partition,
            key.as_bytes(),
            hash.as_ref().and_then(|it| Extracted::of(key.as_bytes(), it, &self.schema)),
        );
        match hash {
            Some(hash) => self.keys.all.insert(key.into(), hash),
            None => self.keys.all.remove(key.as_bytes()),
        };
    }

    /// Flushes, merges and links all.
    pub(crate) fn settle(&mut self) {
        while !self.index.flush(stdx::Wall(0))
            || self.index.merge(64 << 20)
            || self.index.snapshot().link_one()
        {}
    }

    /// A command without its `FT.` and its index. The reply is flat, with brackets around inner lists.
    pub(crate) fn ask(&mut self, line: &str) -> String {
        self.ask_with(line, &[])
    }

    /// With a vector as the parameter `v`.
    pub(crate) fn ask_with(&mut self, line: &str, vector: &[u8]) -> String {
        let mut all = words(line);
        all.extend(if !vector.is_empty() {
            [words("DIALECT 2 PARAMS 2 v"), vec![vector.into()]].concat()
        } else {
            Vec::new()
        });
        let parse = match &all[0][..] {
            b"SEARCH" => Request::search,
            b"AGGREGATE" => Request::aggregate,
            b"HYBRID" => Request::hybrid,
            _ => Request::tags,
        };
        while !self.index.flush(stdx::Wall(0)) {}
        self.slices = 0;
        let reads = parse(&slices(&all[1..]), &self.schema).and_then(|mut request| {
            let (mut cursor, mut reads) = (request.cursor.take(), Vec::new());
            while reads.is_empty() || cursor.as_ref().is_some_and(|it| !it.has_ended()) {
                reads.push(self.run(&request, cursor.as_mut())?);
            }
            Ok(reads.join(" / "))
        });
        reads.unwrap_or_else(|why| format!("-{why}"))
    }

    fn run(&mut self, request: &Request, cursor: Option<&mut Cursor>) -> Result<String> {
        let (halves, bytes_max) = ([[true, false, false, true], [false, true, true, false]], self.bytes_max);
        let room_bytes = self.room_bytes;
        let (snapshot, keys, schema) = (self.index.snapshot(), &self.keys, &self.schema);
        let (bytes, slices) = finish(async {
            let (pace, mut found, mut bytes) = (&mut Pace::default(), Partial::default(), Vec::new());
            let shares = halves.each_ref().map(|partitions| Share {
                snapshot,
                partitions,
                keys,
                bytes_max,
                room_bytes,
                seed: 1,
            });
            if let Some(mut context) = cursor.as_ref().map_or(Some(Context::default()), |it| it.context()) {
                for share in &shares[..if request.needs_statistics() { 2 } else { 0 }] {
                    context.add(&share.statistics(request, pace).await?).unwrap();
                }
                for share in &shares {
                    let encoded = share.find(request, &context, pace).await?.encode(pace).await;
                    found.add(&encoded, pace).await.unwrap();
                }
            }
            let merge = Merge { request, schema, bytes_max, seed: 1, elapsed: std::time::Duration::ZERO };
            merge
                .reply(found, cursor.map(|it| (it, 9)), &mut Reply::new(&mut bytes, Version::Resp2), pace)
                .await?;
            Result::Ok(bytes)
        });
        self.slices += slices;
        let text = shown(&protocol::decode(&bytes?).unwrap().unwrap().0);
        Ok(text[1..text.len() - 1].to_owned())
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(" ")),
        Value::Integer(number) => number.to_string(),
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or(b"nil")).into(),
    }
}
