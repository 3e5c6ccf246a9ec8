//! A node inside another program: `cargo run --example embedded -- DIR PORT`. Stop it by SIGTERM or Ctrl-C.

use hypercache::allocator::{self, Mimalloc};
use hypercache::platform::Allocator;
use hypercache::{config, server};
use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;
use stdx::allocator::Counting;

/// `maxmemory` needs an allocator that counts.
#[global_allocator]
static ALLOCATOR: Counting<Mimalloc> = Counting::new(Mimalloc);

fn main() -> Result<ExitCode, Box<dyn Error + Send + Sync>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [dir, port] = &arguments[..] else { return Err("usage: embedded DIR PORT".into()) };
    // Any directive may stand here. For port 0 the system chooses one.
    let flags =
        [("dir", &**dir), ("port", port), ("http-port", "0"), ("gossip-port", "0"), ("maxmemory", "100mb")];
    let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let loaded = config::load(&flags, &BTreeMap::new())
        .map_err(|mistakes| mistakes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?;
    let allocator = Allocator {
        name: "mimalloc",
        held_bytes: || ALLOCATOR.held_bytes(),
        own_place: stdx::allocator::own_place,
        bytes_of: |place| ALLOCATOR.bytes_of(place),
        collect: allocator::collect,
        delay_purges: allocator::delay_purges,
        report: allocator::report,
    };
    server::run(loaded.config, allocator)
}
