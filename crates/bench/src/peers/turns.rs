//! Measures servers in short turns, so that a slow stretch of the machine affects them all.

use super::results::{grouped, midmean};
use super::{BASELINE, Settings};
use harness::Result;
use harness::generator::{Generator, Sample, words};
use harness::servers::{Running, SERVER_PROCESSOR, Target};
use std::time::Duration;

pub(super) const CONNECTIONS: usize = 50;

/// Measures every item once a round, in rotating order; returns the results by item.
pub(super) fn in_turns<I, T>(
    rounds: usize,
    items: &mut [I],
    mut measure: impl FnMut(&mut I, usize) -> Result<T>,
) -> Result<Vec<Vec<T>>> {
    let mut results: Vec<Vec<T>> = items.iter().map(|_| Vec::new()).collect();
    for round in 0..rounds {
        for turn in 0..items.len() {
            let place = (turn + round) % items.len();
            results[place].push(measure(&mut items[place], round)?);
        }
    }
    Ok(results)
}

/// Measures all items at the same time, for figures that do not depend on speed.
pub(super) fn at_once<I: Sync, T: Send>(
    items: &[I],
    measure: impl Fn(&I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| measure(item))).collect();
        threads.into_iter().map(|thread| thread.join().map_err(|_| "a measurement panicked")?).collect()
    })
}

/// Servers with one thread on one processor. Each is paused by a signal except in its turn.
pub(super) struct Contenders(Vec<(&'static str, Running)>);

impl Contenders {
    /// Starts the servers. All but the one that does nothing get these flags, and are filled.
    pub(super) fn start(
        targets: &[Target],
        flags: &[&str],
        fill: impl Fn(&Running) -> Result<()>,
    ) -> Result<Contenders> {
        Contenders::start_each(targets.iter().map(|target| (target, flags)), fill)
    }

    /// Like [`Contenders::start`], with other flags for each server.
    pub(super) fn start_each<'a>(
        targets: impl IntoIterator<Item = (&'a Target, &'a [&'a str])>,
        fill: impl Fn(&Running) -> Result<()>,
    ) -> Result<Contenders> {
        let mut servers = Vec::new();
        for (target, flags) in targets {
            let flags = if target.is_floor() { Vec::new() } else { words(flags) };
            let server = Running::start_with(target, SERVER_PROCESSOR, 1, &flags)?;
            if !target.is_floor() {
                fill(&server).map_err(|error| format!("{}: {error}", target.name))?;
            }
            servers.push((target.name, server));
        }
        at_once(&servers, |(name, server)| server.come_to_rest(name).and_then(|()| server.pause()))?;
        Ok(Contenders(servers))
    }

    /// Like [`in_turns`].
    pub(super) fn measure<T>(
        &mut self,
        rounds: usize,
        measure: impl Fn(&Running, usize) -> Result<T>,
    ) -> Result<Vec<Vec<T>>> {
        in_turns(rounds, &mut self.0, |(name, server), round| {
            server.resume(name)?;
            let result = measure(server, round).map_err(|error| format!("{name}: {error}"))?;
            server.pause()?;
            Ok(result)
        })
    }

    /// Each server's speed under `hypercache bench` with these options.
    pub(super) fn speeds(&mut self, settings: &Settings, data: Strings, options: &str) -> Result<Vec<Speed>> {
        let turns = self.measure(settings.rounds, |server, round| {
            let generator = Generator::new(&settings.binary, server);
            data.sample(&generator, &[server.pid()], options, settings.turn, round).map(Speed::from)
        })?;
        Ok(turns.iter().map(|turns| Speed::over(turns)).collect())
    }
}

/// The keys of `hypercache bench`.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Strings {
    pub(super) keys: u64,
    pub(super) value_bytes: u64,
}

impl Strings {
    pub(super) fn fill(self, settings: &Settings, server: &Running) -> Result<()> {
        Generator::new(&settings.binary, server).fill(self.keys, self.value_bytes, None)?;
        server.expect_keys(self.keys, "it")
    }

    /// One turn, and what it cost the processes `pids`. Fails on an error reply or a miss.
    pub(super) fn sample(
        self,
        generator: &Generator<'_>,
        pids: &[u32],
        options: &str,
        turn: Duration,
        round: usize,
    ) -> Result<Sample> {
        let Strings { keys, value_bytes } = self;
        let seconds = turn.as_secs_f64();
        let warmup = turn.as_secs_f64() / 4.0;
        let seed = round + 1;
        let line = format!(
            "{options} --connections {CONNECTIONS} --keys {keys} --value-size {value_bytes} \
             --warmup {warmup} --duration {seconds} --seed {seed}"
        );
        let sample = generator.sample(pids, &line.split(' ').map(str::to_owned).collect::<Vec<_>>())?;
        match (sample.found.operations_with_warmup, sample.found.misses) {
            (0, _) => Err(format!("{options}: nothing was answered").into()),
            (_, 0) => Ok(sample),
            (_, misses) => Err(format!("{options}: {misses} keys are missing").into()),
        }
    }
}

/// How fast a server was.
#[derive(Clone, Copy)]
pub(super) struct Speed {
    /// Requests per second.
    pub(super) rate: f64,
    /// The server's CPU time per request.
    pub(super) cpu_us: f64,
}

impl From<Sample> for Speed {
    fn from(sample: Sample) -> Speed {
        Speed { rate: sample.found.rate, cpu_us: sample.cpu_us }
    }
}

impl Speed {
    /// What [`Speed::cells`] show.
    pub(super) const TITLE: &str = "Thousand requests a second (over Valkey's), and CPU time per request";

    pub(super) fn over(turns: &[Speed]) -> Speed {
        Speed {
            rate: midmean(turns.iter().map(|it| it.rate)),
            cpu_us: midmean(turns.iter().map(|it| it.cpu_us)),
        }
    }

    pub(super) fn cells(speeds: &[Speed]) -> Vec<String> {
        let cell = |(place, speed): (usize, &Speed)| {
            let thousands = grouped((speed.rate / 1e3).round() as u64);
            let ratio = ratio_unless_baseline(place, speed.rate / speeds[BASELINE].rate);
            format!("{thousands}{ratio}, {:.2} us", speed.cpu_us)
        };
        speeds.iter().enumerate().map(cell).collect()
    }
}

/// A ratio in brackets, to follow the figure of the server at `place`.
pub(super) fn ratio_unless_baseline(place: usize, ratio: f64) -> String {
    if place == BASELINE { String::new() } else { format!(" ({ratio:.2}x)") }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_order_rotates_and_results_stay_with_their_item() {
        let mut order = String::new();
        let results = super::in_turns(2, &mut ['a', 'b', 'c'], |item, round| {
            order.push(*item);
            Ok(format!("{item}{round}"))
        });
        assert_eq!(results.expect("none fails"), [["a0", "a1"], ["b0", "b1"], ["c0", "c1"]]);
        assert_eq!(order, "abcbca");
    }
}
