//! Text queries and aggregations beside the last release and tantivy, and what an index costs writes and memory.

use super::model::{call, exchange, words};
use super::vectors::{RELEASED, await_index, succeed};
use harness::Result;
use harness::context::Context;
use harness::histogram::median;
use harness::report::Report;
use harness::resp_client::RespClient;
use harness::servers::{Running, SERVER_PROCESSOR, Target, cpu_of};
use std::process::Command;
use std::time::Duration;
use stdx::Random;

const TIMEOUT: Duration = Duration::from_secs(300);
const TURNS: usize = 7;
const WORDS: usize = 40;
const VOCABULARY: f64 = 50_000.0;
/// So many documents have each selective tag, whatever their number.
const TAGGED: usize = 20;
const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA body TEXT name TEXT SORTABLE user TAG category TAG SORTABLE price NUMERIC SORTABLE";

/// What a query has to reach.
#[derive(Clone, Copy)]
enum Goal {
    /// It takes about as long with a tenth of the documents.
    Flat,
    /// So many times the speed of the last release.
    Faster(f64),
}

/// Each with its name, its command, its query and its options. `tests/search/tantivy_peer.py` has some of the names.
const QUERIES: [(&str, &str, &str, &str, Goal); 8] = [
    ("aggregate with a limit", "FT.AGGREGATE", "*", "LOAD 1 @name LIMIT 0 10", Goal::Flat),
    ("tag and phrase", "FT.SEARCH", "@user:{u7} \"w1 w2\"", "NOCONTENT", Goal::Flat),
    ("range and tag", "FT.SEARCH", "@price:[0 9000] @user:{u7}", "NOCONTENT", Goal::Flat),
    ("common word", "FT.SEARCH", "w5", "NOCONTENT", Goal::Faster(5.0)),
    ("five words", "FT.SEARCH", "w5|w8|w13|w21|w34", "NOCONTENT", Goal::Faster(10.0)),
    ("top by number", "FT.SEARCH", "*", "NOCONTENT SORTBY price", Goal::Faster(2.0)),
    ("top by text", "FT.SEARCH", "*", "NOCONTENT SORTBY name", Goal::Faster(10.0)),
    ("groups", "FT.AGGREGATE", "*", "GROUPBY 1 @category REDUCE AVG 1 @price", Goal::Faster(15.0)),
];

pub(crate) fn run(context: &Context) -> Result<Report> {
    let (mut report, len) = (Report::default(), if context.short { 20_000 } else { 100_000 });
    let (ours, all) = (Target::hypercache(&context.binary)?, documents(len));
    let (small, _) = measure(&ours, &documents(len / 10))?;
    let (own, bytes) = measure(&ours, &all)?;
    let (released, released_bytes) = measure(&Target::hypercache(&context.root.join(RELEASED))?, &all)?;
    let peer = tantivy(context, &all)?;
    for (at, (name, .., goal)) in QUERIES.into_iter().enumerate() {
        let theirs: Option<f64> = peer.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        let (small, own, released) = (small[at], own[at], released[at]);
        report.note(format!("{name}: {own:.0} us; with a tenth {small:.0}; the last release {released:.0}; tantivy {theirs:.0?}"));
        match goal {
            Goal::Flat => {
                report.at_most(&format!("{name}: time, of that with a tenth"), own / small, 2.0, "x");
            }
            Goal::Faster(times) => {
                report.at_least(&format!("{name}: speed, of the last release's"), released / own, times, "x");
            }
        }
        theirs.into_iter().for_each(|theirs| {
            report.at_most(&format!("{name}: time, of tantivy's"), own / theirs, 2.0, "x");
        });
    }
    report.note(format!("the last release has {released_bytes:.0} bytes of index for each document"));
    report.at_most("index for each document", bytes, 400.0, "bytes");
    report.at_most("SET beside 250 indexes, of its time without", cost_of_indexes(&ours)?, 1.2, "x");
    Ok(report)
}

/// The words have Zipf's distribution.
fn documents(len: usize) -> Vec<[String; 5]> {
    let mut random = Random::seeded(1);
    let mut document = |nth| {
        let mut word = |_| format!("w{}", VOCABULARY.powf(random.next_u64() as f64 / u64::MAX as f64) as u32);
        let body = (0..WORDS).map(&mut word).collect::<Vec<_>>().join(" ");
        let name = format!("{} {}", word(0), word(0));
        [
            body,
            name,
            format!("u{}", nth % (len / TAGGED)),
            format!("c{}", random.below(20)),
            random.below(10_000).to_string(),
        ]
    };
    (0..len).map(&mut document).collect()
}

/// The microseconds of each query, and the bytes that the index adds to the process for each document.
fn measure(target: &Target, documents: &[[String; 5]]) -> Result<(Vec<f64>, f64)> {
    let server = Running::start(target, SERVER_PROCESSOR, 1)?;
    let client = &mut RespClient::connect(server.address, TIMEOUT)?;
    let write = |(nth, values): (usize, &[String; 5])| {
        let fields = ["body", "name", "user", "category", "price"].into_iter().zip(values);
        let fields = fields.flat_map(|(name, value)| [name, value]).map(Vec::from);
        words(&format!("HSET d:{nth}")).into_iter().chain(fields).collect()
    };
    let commands: Vec<_> = documents.iter().enumerate().map(write).collect();
    commands.chunks(200).try_for_each(|some| exchange(client, some).map(drop))?;
    let before = client.figure("memory", "used_memory")?;
    call(client, CREATE)?;
    await_index(client, "i")?;
    // Merges end meanwhile.
    std::thread::sleep(Duration::from_secs(3));
    let bytes = (client.figure("memory", "used_memory")? - before) as f64 / documents.len() as f64;
    let cost = |(_, command, query, options, _): (&str, &str, &str, &str, Goal)| {
        cpu_us(
            &server,
            client,
            &[[words(command), words("i"), vec![query.into()], words(options), words("DIALECT 2")].concat()],
        )
    };
    Ok((QUERIES.into_iter().map(cost).collect::<Result<_>>()?, bytes))
}

/// The server's microseconds for a pipeline, over a second.
fn cpu_us(server: &Running, client: &mut RespClient, commands: &[Vec<Vec<u8>>]) -> Result<f64> {
    let (before, mut times) = (cpu_of(server.pid())?, 0.0);
    loop {
        succeed(client, commands)?;
        let cpu = cpu_of(server.pid())? - before;
        times += 1.0;
        if cpu >= Duration::from_secs(1) {
            return Ok(cpu.as_secs_f64() * 1e6 / times);
        }
    }
}

/// The keys begin like the prefixes of half of the indexes, and the others have none. Two servers take turns, so that a
/// slow stretch of the machine affects both.
fn cost_of_indexes(target: &Target) -> Result<f64> {
    let plain = Running::start(target, SERVER_PROCESSOR, 1)?;
    let indexed = Running::start(target, SERVER_PROCESSOR, 1)?;
    let to_plain = &mut RespClient::connect(plain.address, TIMEOUT)?;
    let to_indexed = &mut RespClient::connect(indexed.address, TIMEOUT)?;
    for nth in 0..250 {
        let prefix = if nth % 2 == 0 { format!("PREFIX 1 key{nth}: ") } else { String::new() };
        call(to_indexed, &format!("FT.CREATE i{nth} {prefix}SCHEMA t TEXT"))?;
        await_index(to_indexed, &format!("i{nth}"))?;
    }
    let writes: Vec<_> = (0..16).map(|nth| words(&format!("SET key:{nth} value"))).collect();
    let turn = |_| Ok(cpu_us(&indexed, to_indexed, &writes)? / cpu_us(&plain, to_plain, &writes)?);
    Ok(median(&(0..TURNS).map(turn).collect::<Result<Vec<_>>>()?))
}

/// A line for each query that it has: the name, and the microseconds.
fn tantivy(context: &Context, documents: &[[String; 5]]) -> Result<String> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, serde_json::to_vec(documents)?)?;
    let python = context.root.join(".tools/search-libraries/bin/python");
    let output = Command::new(python)
        .arg(context.root.join("tests/search/tantivy_peer.py"))
        .arg(file.path())
        .output()?;
    if !output.status.success() {
        return Err(format!("tantivy: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
