//! Vector search on the embeddings in `shared/vectors`: recall, memory, and speed beside Redis's vector sets.

use super::model::{call, exchange, text, words};
use harness::Result;
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use harness::servers::{Running, SERVER_PROCESSOR, Target, cpu_of};
use std::time::{Duration, Instant};
use stdx::Random;

/// The last release, as it was packaged.
pub(super) const RELEASED: &str = ".tools/released-dist/hypercache";
const DIMENSIONS: usize = 384;
const NEIGHBOURS: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(300);
const PIPELINE: usize = 50;
/// Distances that differ by less are a tie.
const ROUNDING: f32 = 1e-5;
/// The default of RedisVL's semantic cache.
const RADIUS: f32 = 0.1;
const RANGE_QUERIES: usize = 5_000;
/// The servers take turns, so that a slow stretch of the machine affects both.
const RANGE_TURNS: u32 = 5;
const RANGE_PIPELINE: usize = 16;
const MISSING: &str = "there are no embeddings in ../shared/vectors";

type Vector = Vec<f32>;
type Command = Vec<Vec<u8>>;

/// Vectors, and queries with the cosine of their tenth neighbour.
struct Data {
    base: Vec<Vector>,
    queries: Vec<(Vector, f32)>,
    /// How many vectors are within [`RADIUS`] of the queries, in all.
    within: usize,
}

impl Data {
    /// Beyond the embeddings, a vector is a random mixture of two nearby rows and a third.
    fn read(context: &Context, len: usize, queries: usize) -> Result<Data> {
        let read = |name: &str| -> Result<Vec<Vector>> {
            let bytes = std::fs::read(context.root.join("../shared/vectors").join(name))?;
            let rows = bytes.as_chunks().0.chunks(DIMENSIONS);
            Ok(rows
                .map(|row| unit(row.iter().map(|it| half::f16::from_le_bytes(*it).to_f32()).collect()))
                .collect())
        };
        let (mut base, mut random) = (read("base.f16")?, Random::seeded(1));
        let real = base.len();
        for at in real..len {
            let [a, b, c] = [0, 1 + random.below(20), random.below(real as u64)]
                .map(|by| &base[(at + by as usize) % real]);
            base.push(unit((0..DIMENSIONS).map(|it| a[it] + 0.6 * b[it] + 0.4 * c[it]).collect()));
        }
        let mut within = 0;
        let mut tenth = |query: &Vector| {
            let mut cosines: Vec<f32> = base.iter().map(|it| dot(it, query)).collect();
            within += cosines.iter().filter(|it| 1.0 - **it <= RADIUS).count();
            *cosines.select_nth_unstable_by(NEIGHBOURS - 1, |a, b| b.total_cmp(a)).1
        };
        let all = read("queries.f16")?;
        let queries =
            all.iter().step_by(all.len() / queries).map(|query| (query.clone(), tenth(query))).collect();
        Ok(Data { base, queries, within })
    }

    /// Key `n` gets the vector `n + shift`.
    fn write(
        &self,
        client: &mut RespClient,
        shift: usize,
        command: fn(usize, Vec<u8>) -> Command,
    ) -> Result<()> {
        for keys in (0..self.base.len()).collect::<Vec<_>>().chunks(PIPELINE) {
            let commands: Vec<_> = keys
                .iter()
                .map(|key| command(*key, blob(&self.base[(key + shift) % self.base.len()])))
                .collect();
            succeed(client, &commands)?;
        }
        Ok(())
    }

    fn recall(
        &self,
        client: &mut RespClient,
        shift: usize,
        command: &dyn Fn(Vec<u8>) -> Command,
    ) -> Result<f64> {
        let mut right = 0;
        for (query, tenth) in &self.queries {
            let reply = text(&client.command(&command(blob(query)))?);
            for key in reply.rsplit(' ').take(NEIGHBOURS) {
                let key: usize = key.parse().map_err(|_| reply.clone())?;
                right +=
                    usize::from(dot(query, &self.base[(key + shift) % self.base.len()]) >= tenth - ROUNDING);
            }
        }
        Ok(right as f64 / (NEIGHBOURS * self.queries.len()) as f64)
    }

    /// The share of the vectors within the radius that ranges find.
    fn range_recall(&self, client: &mut RespClient) -> Result<f64> {
        let mut found = 0.0;
        for (query, _) in &self.queries {
            let reply = text(&client.command(&range(query))?);
            found += reply.split(' ').next().unwrap_or_default().parse::<f64>().map_err(|_| reply.clone())?;
        }
        Ok(found / self.within as f64)
    }

    /// The microseconds of CPU time for a range, in pipelines of this length.
    fn range_cost(&self, server: &Running, client: &mut RespClient, pipeline: usize) -> Result<f64> {
        let commands = Vec::from_iter(self.queries.iter().cycle().take(RANGE_QUERIES).map(|it| range(&it.0)));
        let before = cpu_of(server.pid())?;
        commands.chunks(pipeline).try_for_each(|some| succeed(client, some))?;
        Ok((cpu_of(server.pid())? - before).as_secs_f64() * 1e6 / RANGE_QUERIES as f64)
    }

    /// The recall, and the microseconds of CPU time for a query, over a second.
    fn cost(&self, server: &Running, command: &dyn Fn(Vec<u8>) -> Command) -> Result<(f64, f64)> {
        let (mut client, before) = (RespClient::connect(server.address, TIMEOUT)?, cpu_of(server.pid())?);
        let mut queries = 0;
        loop {
            let (recall, cpu) = (self.recall(&mut client, 0, command)?, cpu_of(server.pid())? - before);
            queries += self.queries.len();
            if cpu >= Duration::from_secs(1) {
                return Ok((recall, cpu.as_secs_f64() * 1e6 / queries as f64));
            }
        }
    }
}

pub(crate) fn run(context: &Context) -> Result<Report> {
    if !context.root.join("../shared/vectors").is_dir() {
        return Ok(Report::not_for_here(MISSING));
    }
    let data = Data::read(context, 0, 1_000)?;
    let (_server, mut client) = start(&context.binary, &data)?;
    let mut report = Report::default();
    let memory = client.figure("memory", "used_memory")? as f64;
    report.at_least("recall of HNSW", data.recall(&mut client, 0, &knn("hnsw", ""))?, 0.99, "");
    report.at_least("recall of ranges", data.range_recall(&mut client)?, 0.99, "");
    for round in 1..=5 {
        data.write(&mut client, 1_009 * round, hset)?;
        await_index(&mut client, "hnsw")?;
    }
    report.at_least(
        "after five replacements",
        data.recall(&mut client, 1_009 * 5, &knn("hnsw", ""))?,
        0.99,
        "",
    );
    report.at_most(
        "memory, of that before",
        100.0 * client.figure("memory", "used_memory")? as f64 / memory,
        110.0,
        "%",
    );
    create(&mut client, "flat")?;
    report.at_least("recall of FLAT", data.recall(&mut client, 1_009 * 5, &knn("flat", ""))?, 1.0, "");
    Ok(report)
}

pub(crate) fn run_speed(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    for len in [10_000, 100_000].into_iter().take(if context.short { 1 } else { 2 }) {
        let data = Data::read(context, len, 500)?;
        let (ours, mut client) = start(&context.binary, &data)?;
        let bytes = client.figure("memory", "used_memory_dataset")? as f64 / data.base.len() as f64;
        report.at_most(&format!("{len}: memory of a vector with its key"), bytes, 2_500.0, "bytes");
        let redis = Running::start(&Target::redis_8(&context.root)?, SERVER_PROCESSOR, 1)?;
        data.write(&mut RespClient::connect(redis.address, TIMEOUT)?, 0, |key, blob| {
            [words("VADD set FP32"), vec![blob, key.to_string().into()]].concat()
        })?;
        let (their_recall, theirs) = data.cost(&redis, &|blob| {
            [words("VSIM set FP32"), vec![blob], words("COUNT 10 NOTHREAD")].concat()
        })?;
        for ef in [12, 16, 20, 24, 32, 48, 64, 96, 128, 256] {
            let command = knn("hnsw", &format!(" EF_RUNTIME {ef}"));
            if ef == 256 || data.recall(&mut client, 0, &command)? >= their_recall {
                let (recall, own) = data.cost(&ours, &command)?;
                report.note(format!("{len}: {own:.0} us at recall {recall} with EF_RUNTIME {ef}; Redis {theirs:.0} us at {their_recall}"));
                report.at_least(
                    &format!("{len}: queries per CPU second, of Redis's"),
                    theirs / own,
                    1.5,
                    "x",
                );
                break;
            }
        }
        report.at_least(&format!("{len}: recall of ranges"), data.range_recall(&mut client)?, 0.99, "");
        if len == 10_000 {
            ranges(context, &data, (&ours, &mut client), &mut report)?;
        }
        create(&mut client, "flat")?;
        let ((recall, own), (_, exact)) =
            (data.cost(&ours, &knn("hnsw", ""))?, data.cost(&ours, &knn("flat", ""))?);
        report.note(format!("{len}: by default {own:.0} us at recall {recall}; FLAT {exact:.0} us"));
    }
    Ok(report)
}

/// Beside the last release, which measures every vector.
fn ranges(
    context: &Context,
    data: &Data,
    ours: (&Running, &mut RespClient),
    report: &mut Report,
) -> Result<()> {
    let (released, mut client) = start(&context.root.join(RELEASED), data)?;
    for (name, pipeline) in [("one at a time", 1), ("in pipelines", RANGE_PIPELINE)] {
        let (mut own, mut theirs) = (0.0, 0.0);
        for _ in 0..RANGE_TURNS {
            own += data.range_cost(ours.0, ours.1, pipeline)? / f64::from(RANGE_TURNS);
            theirs += data.range_cost(&released, &mut client, pipeline)? / f64::from(RANGE_TURNS);
        }
        report.note(format!("ranges {name}: {own:.0} us; the last release {theirs:.0} us"));
        report.at_least(&format!("speed of ranges {name}, of the last release's"), theirs / own, 5.0, "x");
    }
    Ok(())
}

/// What a semantic cache sends.
fn range(query: &Vector) -> Command {
    let condition = format!("@v:[VECTOR_RANGE {RADIUS} $v]=>{{$YIELD_DISTANCE_AS: d}}");
    let options = words("RETURN 1 d SORTBY d LIMIT 0 1 DIALECT 2 PARAMS 2 v");
    [words("FT.SEARCH hnsw"), vec![condition.into()], options, vec![blob(query)]].concat()
}

/// Sends a pipeline, in which no command may fail.
pub(super) fn succeed(client: &mut RespClient, commands: &[Command]) -> Result<()> {
    let replies = exchange(client, commands)?;
    replies.iter().find(|it| matches!(it, Reply::Error(_))).map_or(Ok(()), |error| Err(text(error).into()))
}

fn start(binary: &std::path::Path, data: &Data) -> Result<(Running, RespClient)> {
    let server = Running::start(&Target::hypercache(binary)?, SERVER_PROCESSOR, 1)?;
    let mut client = RespClient::connect(server.address, TIMEOUT)?;
    data.write(&mut client, 0, hset)?;
    create(&mut client, "hnsw")?;
    Ok((server, client))
}

fn create(client: &mut RespClient, algorithm: &str) -> Result<()> {
    call(
        client,
        &format!(
            "FT.CREATE {algorithm} SCHEMA v VECTOR {algorithm} 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE"
        ),
    )?;
    await_index(client, algorithm)
}

/// Until then, vectors that are not in the graph are measured exactly.
pub(super) fn await_index(client: &mut RespClient, index: &str) -> Result<()> {
    let began = Instant::now();
    while !text(&call(client, &format!("FT.INFO {index}"))?).contains(" indexing 0 percent_indexed 1 ") {
        if began.elapsed() > TIMEOUT {
            return Err("indexing does not end".into());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

fn hset(key: usize, blob: Vec<u8>) -> Command {
    [words(&format!("HSET {key} v")), vec![blob]].concat()
}

fn knn(index: &str, options: &str) -> impl Fn(Vec<u8>) -> Command + use<> {
    let query = format!("*=>[KNN {NEIGHBOURS} @v $v{options}]");
    let head =
        [words(&format!("FT.SEARCH {index}")), vec![query.into()], words("NOCONTENT DIALECT 2 PARAMS 2 v")]
            .concat();
    move |blob| [&head[..], &[blob]].concat()
}

fn blob(vector: &Vector) -> Vec<u8> {
    vector.iter().flat_map(|it| it.to_le_bytes()).collect()
}

fn dot(a: &Vector, b: &Vector) -> f32 {
    a.iter().zip(b).map(|(a, b)| a * b).sum()
}

fn unit(vector: Vector) -> Vector {
    let length = dot(&vector, &vector).sqrt();
    vector.into_iter().map(|it| it / length).collect()
}
