//! How busy this machine is overall: a timing taken beside other work means little without it.

use crate::Result;
use std::fs;

/// Processor time since the machine started, in ticks of the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Processors {
    busy: u64,
    idle: u64,
}

impl Processors {
    /// The counters as they stand.
    pub fn now() -> Result<Processors> {
        parse(&fs::read_to_string("/proc/stat")?)
    }

    /// The share of all processors that has been in use since `earlier`, 0.0 to 1.0.
    pub fn used_since(self, earlier: Processors) -> f64 {
        let (busy, idle) = (self.busy - earlier.busy, self.idle.saturating_sub(earlier.idle));
        busy as f64 / ((busy + idle) as f64).max(1.0)
    }
}

/// Parses the first line: user, nice, system, idle, iowait, irq, softirq, steal (proc(5)).
fn parse(stat: &str) -> Result<Processors> {
    let line = stat.lines().next().ok_or("an empty /proc/stat")?;
    let ticks: Vec<u64> =
        line.split_whitespace().skip(1).map(str::parse).collect::<std::result::Result<_, _>>()?;
    let [user, nice, system, idle, waiting, interrupts, soft_interrupts, stolen, ..] = ticks[..] else {
        return Err(format!("/proc/stat begins with {line:?}").into());
    };
    let busy = user + nice + system + interrupts + soft_interrupts + stolen;
    Ok(Processors { busy, idle: idle + waiting })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_in_use_is_of_all_time() {
        let earlier = parse("cpu  10 0 10 80 0 0 0 0 0 0\ncpu0 1").expect("valid");
        let later = parse("cpu  40 0 10 140 10 0 0 0 0 0").expect("valid");
        assert_eq!(later.used_since(earlier), 0.3);
        assert_eq!(later.used_since(later), 0.0);
        assert!(parse("cpu  10").is_err());
    }
}
