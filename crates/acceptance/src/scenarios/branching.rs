//! Random scripts that branch on their replies, on three default nodes and on Valkey: alone, in pipelines, in `MULTI`,
//! and from several clients at once. Every reply, and all keys afterwards, must be the same.

mod scripts;

use crate::differential::link::{Link, Words};
use crate::differential::servers::{RedisProcess, installed};
use crate::differential::value::Value;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use std::net::SocketAddr;
use stdx::Random;

const NODES: usize = 3;
/// Different scripts of a case, and their calls by each client.
const SCRIPTS: u64 = 4;
const CALLS: usize = 16;
const CONCURRENT_CLIENTS: usize = 6;
const RESTRICTED: &str = "ACL SETUSER restricted on nopass +@all -hincrby ~[slhzt][0-9] ~turn &*";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    Alone,
    Pipelined,
    InMulti,
    Concurrently,
}

/// What one seed sends.
struct Case {
    way: Way,
    user: &'static str,
    library: String,
    /// Those of each client.
    calls: Vec<Vec<Words>>,
}

fn words(line: &str) -> Words {
    line.split(' ').map(Vec::from).collect()
}

/// Runs `--operations` cases of each way, with seeds from `--seed` on.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let valkey = match installed(context, "Valkey") {
        Ok(program) => RedisProcess::start(&program, &[])?,
        Err(reason) => return Ok(Report::skipped(reason)),
    };
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let nodes = Vec::from_iter(cluster.addresses().iter().map(|node| node.resp));
    let (mut report, cases) = (Report::default(), context.operations(500, 40));
    for way in [Way::Alone, Way::Pipelined, Way::InMulti, Way::Concurrently] {
        let differs = |seed| match Case::of(way, seed).compare(&nodes, valkey.address, seed as usize) {
            Ok(()) => None,
            Err(difference) => Some(format!("--seed {seed}: {difference}")),
        };
        let difference = (context.seed..context.seed + cases).find_map(differs);
        let seen = difference.clone().unwrap_or(format!("{cases} cases"));
        report.require(&format!("{way:?}: replies and keys are those of Valkey"), difference.is_none(), seen);
    }
    Ok(report)
}

impl Case {
    fn of(way: Way, seed: u64) -> Case {
        let random = &mut Random::seeded(seed);
        let is_concurrent = way == Way::Concurrently;
        let bodies = (0..SCRIPTS).map(|_| scripts::script(random));
        let bodies =
            Vec::from_iter(bodies.map(|it| if is_concurrent { scripts::with_turn(&it) } else { it }));
        let functions = (0..).zip(&bodies).map(|(at, body): (u8, _)| {
            format!("redis.register_function('f{at}', function(KEYS, ARGV) {body} end)\n")
        });
        let library = format!("#!lua name=branching\n{}", String::from_iter(functions));
        let user = if random.chance(0.25) { "restricted" } else { "default" };
        let function_share = [0.0, 0.0, 0.5, 1.0][random.below(4) as usize];
        let mut call = |_| {
            let at = random.below(SCRIPTS) as usize;
            let head = match random.chance(function_share) {
                true => words(&format!("FCALL f{at}")),
                false => vec!["EVAL".into(), bodies[at].clone().into()],
            };
            let keys = ["0", "1 s0", "2 l1 h2"][random.below(3) as usize];
            [head, words(&format!("{keys} {}", random.below(100)))].concat()
        };
        let clients = if is_concurrent { CONCURRENT_CLIENTS } else { 1 };
        let calls = (0..clients).map(|_| (0..CALLS).map(&mut call).collect()).collect();
        Case { way, user, library, calls }
    }

    /// The first client connects to node number `first`, modulo their number.
    fn compare(&self, nodes: &[SocketAddr], valkey: SocketAddr, first: usize) -> Result<()> {
        let (mut ours, mut theirs) = (self.prepare(nodes[0])?, self.prepare(valkey)?);
        let send = |client: usize| self.send(nodes[(first + client) % NODES], &self.calls[client], client);
        let replies = std::thread::scope(|scope| {
            let threads = Vec::from_iter((0..self.calls.len()).map(|it| scope.spawn(move || send(it))));
            threads
                .into_iter()
                .map(|it| it.join().map_err(|_| "a client panicked")?)
                .collect::<Result<Vec<_>>>()
        })?;
        let mut answered = Vec::from_iter(self.calls.concat().into_iter().zip(replies.concat()));
        // Concurrent scripts report their order, in which Valkey runs them.
        answered.sort_by_key(|(_, reply)| reply.elements().map(|parts| parts[0].clone()));
        let (calls, replies): (Vec<_>, Vec<_>) = answered.into_iter().unzip();
        self.expect(&calls, &replies, &self.send(valkey, &calls, 0)?)?;
        let reads = scripts::reads();
        self.expect(&reads, &ours.ask_all(&reads)?, &theirs.ask_all(&reads)?)
    }

    fn prepare(&self, address: SocketAddr) -> Result<Link> {
        let mut link = Link::connect(address)?;
        let load = [words("FUNCTION LOAD REPLACE"), vec![self.library.clone().into()]].concat();
        for command in [words("FLUSHALL"), words(RESTRICTED), load] {
            if let reply @ Value::Error(_) = link.ask(&command)? {
                return Err(format!("{reply}, with {}", self.library).into());
            }
        }
        Ok(link)
    }

    /// Concurrent clients differ in how they send.
    fn send(&self, address: SocketAddr, calls: &[Words], client: usize) -> Result<Vec<Value>> {
        let mut link = Link::connect(address)?;
        link.ask(&["AUTH", self.user, "any"])?;
        match (self.way, client % 3) {
            (Way::Alone, _) | (Way::Concurrently, 0) => calls.iter().map(|call| link.ask(call)).collect(),
            (Way::Pipelined, _) | (Way::Concurrently, 1) => link.ask_all(calls),
            _ => match link.ask_all(&[&[words("MULTI")], calls, &[words("EXEC")]].concat())?.pop() {
                Some(Value::Array(replies)) if replies.len() == calls.len() => Ok(replies),
                other => Err(format!("EXEC was answered {other:?}").into()),
            },
        }
    }

    /// Of an error only the code counts: the differential test compares their texts.
    fn expect(&self, commands: &[Words], seen: &[Value], expected: &[Value]) -> Result<()> {
        let code =
            |reply: &Value| reply.error().map(|text| text.split(|it| *it == b' ').next().map(Vec::from));
        let differs = |(_, (seen, expected)): &(&Words, (&Value, &Value))| {
            seen != expected && (code(seen).is_none() || code(seen) != code(expected))
        };
        let Some((command, (seen, expected))) = commands.iter().zip(seen.iter().zip(expected)).find(differs)
        else {
            return Ok(());
        };
        let command = String::from_utf8_lossy(&command.join(&b' ')).into_owned();
        let library = if command.starts_with("FCALL") { &self.library } else { "" };
        Err(format!("{seen}, not {expected}, for the user {}: {command} {library}", self.user).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_of_an_error_may_differ() {
        let (case, calls) = (Case::of(Way::Alone, 1), [words("EVAL x 0")]);
        let error = |text: &str| Value::Error(text.into());
        let is_same = |ours, theirs| case.expect(&calls, &[ours], &[theirs]).is_ok();
        assert!(
            is_same(error("ERR one"), error("ERR other")) && is_same(Value::Integer(1), Value::Integer(1))
        );
        assert!(!is_same(Value::Integer(1), Value::Integer(2)));
        assert!(!is_same(error("ERR one"), error("WRONGTYPE one")));
        assert!(
            !is_same(error("ERR one"), Value::Integer(1)) && !is_same(Value::Integer(1), error("ERR one"))
        );
    }
}
