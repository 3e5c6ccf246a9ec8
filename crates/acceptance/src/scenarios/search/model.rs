//! Random changes and queries, against a plain scan of the keys.

use super::documents::{Document, random_query};
use crate::scenarios::stores::tool;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use stdx::Random;

const TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: u64 = 400;
const CHANGES: usize = 200;
const QUERIES: usize = 6;
const VECTOR: &str = "6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";

type Documents = BTreeMap<String, Document>;

struct Model {
    random: Random,
    rounds: u64,
    report: Report,
}

pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut model = Model {
        random: Random::seeded(context.seed),
        rounds: context.rounds(40, 3),
        report: Report::default(),
    };
    model.report.note(format!("seed {}", context.seed));
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(1).flag("--appendonly", "yes"))?;
    let mut client = connect(&cluster)?;
    model.change(&mut client)?;
    call(
        &mut client,
        &format!("FT.CREATE h PREFIX 1 d: SCHEMA t TEXT g TAG n NUMERIC v VECTOR FLAT {VECTOR}"),
    )?;
    call(
        &mut client,
        &format!(
            "FT.CREATE j ON JSON PREFIX 1 d: SCHEMA $.t AS t TEXT $.g[*] AS g TAG $.n AS n NUMERIC $.v AS v VECTOR HNSW {VECTOR}"
        ),
    )?;
    call(&mut client, "FT.ALIASADD documents j")?;
    model.play(&mut client, "one node")?;

    (0..2).try_for_each(|_| cluster.add_node().map(drop))?;
    while cluster.wait_settled(3, Duration::ZERO).is_err() && model.report.rows().len() < 30 {
        model.play(&mut client, "rebalancing")?;
    }
    cluster.wait_settled(3, TIMEOUT)?;
    call(&mut client, "CONFIG SET compression always compression-min-size 0")?;
    model.play(&mut client, "three nodes, compressed")?;
    cluster.nodes[1].kill()?;
    model.play(&mut client, "failover")?;
    cluster.nodes[1].start()?;
    model.play(&mut client, "the node's return")?;

    cluster.wait_settled(3, TIMEOUT)?;
    cluster.nodes.iter_mut().try_for_each(|node| node.kill())?;
    cluster.nodes.iter_mut().try_for_each(|node| node.start())?;
    cluster.wait_ready(3, TIMEOUT)?;
    client = connect(&cluster)?;
    model.play(&mut client, "a restart of all")?;
    model.copy(context, &cluster)?;

    call(&mut client, "STORE SET default MAXMEMORY 60kb")?;
    for _ in 0..model.rounds {
        model.change(&mut client)?;
        // An eviction between a search and the scan excuses a difference. Each repetition has fewer keys, so they end.
        let mut keys = client.count(&["DBSIZE"])?;
        while let Err(difference) = model.compare(&mut client) {
            if std::mem::replace(&mut keys, client.count(&["DBSIZE"])?) <= keys {
                return Err(difference);
            }
        }
    }
    model.report.at_least(
        "evictions at one node, with equal results",
        client.figure("stats", "evicted_keys")? as f64,
        1.0,
        "",
    );
    Ok(model.report)
}

impl Model {
    fn play(&mut self, client: &mut RespClient, name: &str) -> Result<()> {
        let mut found = 0;
        for _ in 0..self.rounds {
            found += self.compare(client).map_err(|error| format!("{name}: {error}"))?;
            self.change(client)?;
        }
        self.report.at_least(&format!("{name}: matches, all as the scan's"), found as f64, 1.0, "");
        Ok(())
    }

    /// A backup and a standby have the indexes too.
    fn copy(&mut self, context: &Context, source: &Cluster) -> Result<()> {
        let (dir, from) = (tempfile::tempdir()?, source.nodes[0].address.resp);
        let file = dir.path().join("backup.rdb").display().to_string();
        let copy = Cluster::formed(&context.binary, &Options::nodes(1))?;
        tool(context, &["backup", &file, "--from", &from.to_string()])?;
        tool(context, &["restore", &file, "--to", &copy.nodes[0].address.resp.to_string()])?;
        let mut client = connect(&copy)?;
        self.play(&mut client, "a restored backup")?;

        call(&mut client, "FLUSHALL")?;
        call(&mut client, "FT.CREATE h SCHEMA other TAG")?;
        call(&mut client, "FT.ALIASADD j h")?;
        call(&mut client, &format!("REPLICAOF {} {}", from.ip(), from.port()))?;
        let began = Instant::now();
        while !text(&call(&mut client, "INFO replication")?).contains("master_link_status:up")
            && began.elapsed() < TIMEOUT
        {
            std::thread::sleep(Duration::from_millis(50));
        }
        let found = self.compare(&mut client)?;
        self.report.at_least("a standby: matches, all as the scan's", found as f64, 1.0, "");
        Ok(())
    }

    /// Those that fail for the type of their key change nothing, which is as good.
    fn change(&mut self, client: &mut RespClient) -> Result<()> {
        let (random, mut commands) = (&mut self.random, Vec::new());
        for _ in 0..CHANGES {
            let [key, other] = [0; 2].map(|_| format!("d:{}", random.below(KEYS)));
            let (document, number) = (Document::random(random), random.below(20));
            let lines = match random.below(28) {
                0 => format!("DEL {key} {other}"),
                1 => format!("RENAME {key} {other}"),
                2 => format!("COPY {key} {other} REPLACE"),
                3 => format!("PEXPIRE {key} 1"),
                4 => format!("HPEXPIRE {key} 1 FIELDS 2 n v"),
                5 => format!("MULTI;HINCRBY {key} n 1;JSON.NUMINCRBY {other} $.n 1;EXEC"),
                6 => format!("HDEL {key} t;JSON.DEL {other} $.g[0]"),
                7 => format!("SET {key} plain"),
                8 | 9 => format!("TAG.ADD {key} t{}", number % 3),
                10 if number < 6 => format!("TAG.INVALIDATE t{}", number % 3),
                11 if number < 2 => format!("DELPREFIX d:{}", 10 + random.below(30)),
                kind => {
                    commands.extend([words(&format!("DEL {key}")), write(&key, &document, kind % 2 == 0)]);
                    continue;
                }
            };
            commands.extend(lines.split(';').map(words));
        }
        let is_expected = |error: &str| {
            ["WRONGTYPE", "wrong Redis type", "no such key", "are the same"]
                .iter()
                .any(|it| error.contains(it))
        };
        if let Some(error) = exchange(client, &commands)?
            .iter()
            .find(|it| matches!(it, Reply::Error(error) if !is_expected(error)))
        {
            return Err(format!("a change has failed: {error:?}").into());
        }
        std::thread::sleep(Duration::from_millis(2));
        Ok(())
    }

    /// Returns how many documents have matched.
    fn compare(&mut self, client: &mut RespClient) -> Result<usize> {
        let queries: Vec<_> = (0..QUERIES).map(|_| random_query(&mut self.random, 3)).collect();
        let ask = |command, index, query: &str, options: &str| {
            [
                words(&format!("{command} {index}")),
                vec![query.into()],
                words(options),
                words("DIALECT 2 PARAMS 2 v"),
                vec![vec![0; 8]],
            ]
            .concat()
        };
        let mut commands = Vec::new();
        for index in ["h", "documents"] {
            commands.push(ask("FT.SEARCH", index, "run | node", "NOCONTENT WITHSCORES LIMIT 0 1000"));
            for (query, _) in &queries {
                commands.push(ask("FT.SEARCH", index, query, "NOCONTENT SORTBY n DESC LIMIT 2 30"));
                commands.push(ask(
                    "FT.SEARCH",
                    index,
                    &format!("({query})=>[KNN 5 @v $v AS d]"),
                    "RETURN 1 d",
                ));
                commands.push(ask(
                    "FT.AGGREGATE",
                    index,
                    query,
                    "FILTER @n>=0 APPLY @n%3 AS m GROUPBY 1 @m REDUCE SUM 1 @n AS s SORTBY 1 @m",
                ));
            }
        }
        // First, since reading an expired key removes it.
        let mut replies = exchange(client, &commands)?.into_iter();
        let mut matched = 0;
        for documents in scan(client)? {
            check_scores(&text(&replies.next().ok_or("no reply")?), &documents)?;
            for (query, test) in &queries {
                let matches: Vec<_> = documents.iter().filter(|(_, document)| test(document)).collect();
                matched += matches.len();
                for (expected, reply) in expected(matches).into_iter().zip(&mut replies) {
                    if text(&reply) != expected {
                        return Err(
                            format!("{query}: {}, but the scan gives {expected}", text(&reply)).into()
                        );
                    }
                }
            }
        }
        Ok(matched)
    }
}

/// The three replies for a query, from its matches in the order of their keys.
fn expected(mut matches: Vec<(&String, &Document)>) -> [String; 3] {
    let mut near: Vec<_> = matches.iter().filter_map(|(key, it)| Some((it.distance()?, *key))).collect();
    near.sort();
    let mut sums = BTreeMap::new();
    matches
        .iter()
        .filter_map(|(_, it)| it.number.filter(|n| *n >= 0))
        .for_each(|n| *sums.entry(n % 3).or_insert(0) += n);
    matches.sort_by_key(|(_, it)| std::cmp::Reverse(it.number));
    [
        matches
            .iter()
            .skip(2)
            .take(30)
            .fold(matches.len().to_string(), |all, (key, _)| format!("{all} {key}")),
        near.iter()
            .take(5)
            .fold(near.len().min(5).to_string(), |all, (distance, key)| format!("{all} {key} d {distance}")),
        sums.iter().fold(sums.len().to_string(), |all, (rest, sum)| format!("{all} m {rest} s {sum}")),
    ]
}

/// BM25 over all documents, wherever they are.
fn check_scores(reply: &str, documents: &Documents) -> Result<()> {
    let count = documents.len() as f64;
    let mean_length = documents.values().map(|it| it.words().len()).sum::<usize>() as f64 / count;
    // Redis has this constant in single precision.
    let k1 = f64::from(1.2f32);
    // A word and the others with its stem are two terms.
    let frequencies = |it: &Document| {
        let count = |word| it.words().into_iter().filter(|own| *own == word).count();
        [count("run"), it.count_stem("run") - count("run"), count("node")]
    };
    let with_terms = [0, 1, 2]
        .map(|term| (term, documents.values().filter(|it| frequencies(it)[term] > 0).count() as f64));
    for [key, score] in reply.split(' ').skip(1).collect::<Vec<_>>().as_chunks().0 {
        let document = documents.get(*key).ok_or_else(|| format!("{key} does not exist: {reply}"))?;
        let expected = with_terms.map(|(term, with_it)| {
            let (frequency, length) = (frequencies(document)[term] as f64, document.words().len() as f64);
            ((count + 1.0) / (with_it + 0.5)).ln() * frequency * (k1 + 1.0)
                / (frequency + k1 * (0.25 + 0.75 * length / mean_length))
        });
        if (score.parse::<f64>()? - expected.iter().sum::<f64>()).abs() > 1e-9 {
            return Err(format!("{key} scores {score}, and not the sum of {expected:?}").into());
        }
    }
    Ok(())
}

fn write(key: &str, document: &Document, is_json: bool) -> Vec<Vec<u8>> {
    let Document { text, tags, number, vector } = document;
    if is_json {
        return [
            words(&format!("JSON.SET {key} $")),
            vec![json!({"t": text, "g": tags, "n": number, "v": vector}).to_string().into()],
        ]
        .concat();
    }
    let mut command: Vec<Vec<u8>> = ["HSET", key, "t", text, "g", &tags.join(" ,")].map(Vec::from).into();
    command.extend(number.iter().flat_map(|number| words(&format!("n {number}"))));
    command.extend(vector.iter().flat_map(|vector| [b"v".to_vec(), vector.map(f32::to_le_bytes).concat()]));
    command
}

/// The hashes, and the JSON documents.
fn scan(client: &mut RespClient) -> Result<[Documents; 2]> {
    let reads: Vec<_> = (0..KEYS)
        .flat_map(|key| ["HGETALL", "JSON.GET"].map(|read| words(&format!("{read} d:{key}"))))
        .collect();
    let [mut hashes, mut documents] = [Documents::new(), Documents::new()];
    for (at, reply) in exchange(client, &reads)?.into_iter().enumerate() {
        let key = format!("d:{}", at / 2);
        if let Reply::Bulk(json) = &reply {
            let json: Value = serde_json::from_slice(json)?;
            let (text, tags, number, vector) =
                serde_json::from_value(json!([json["t"], json["g"], json["n"], json["v"]]))?;
            documents.insert(key, Document { text, tags, number, vector });
        } else if let Reply::Array(fields) = &reply {
            for [name, value] in fields.as_chunks().0 {
                let document = hashes.entry(key.clone()).or_default();
                match (text(name).as_str(), value) {
                    ("v", Reply::Bulk(bytes)) => {
                        document.vector =
                            bytes.as_chunks().0.first_chunk().map(|it| it.map(f32::from_le_bytes));
                    }
                    ("n", _) => document.number = Some(text(value).parse()?),
                    ("g", _) => document.tags = text(value).split(" ,").map(str::to_owned).collect(),
                    _ => document.text = text(value),
                }
            }
        }
    }
    Ok([hashes, documents])
}

fn connect(cluster: &Cluster) -> Result<RespClient> {
    Ok(RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?)
}

pub(super) fn exchange(client: &mut RespClient, commands: &[Vec<Vec<u8>>]) -> Result<Vec<Reply>> {
    let mut requests = Vec::new();
    commands.iter().for_each(|command| encode(command, &mut requests));
    client.send(&requests)?;
    commands.iter().map(|_| Ok(client.receive()?)).collect()
}

pub(super) fn call(client: &mut RespClient, line: &str) -> Result<Reply> {
    match client.command(&words(line))? {
        Reply::Error(error) => Err(format!("{line}: {error}").into()),
        reply => Ok(reply),
    }
}

pub(super) fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(Vec::from).collect()
}

/// Flat, with blanks between its values.
pub(super) fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    }
}
