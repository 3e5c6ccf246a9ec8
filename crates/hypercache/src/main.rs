//! The hypercache binary: everything is in the library, so that tests and embedding programs reach it too.

use hypercache::allocator::{self, Mimalloc};
use hypercache::platform::Allocator;
use std::process::ExitCode;
use stdx::allocator::Counting;

#[global_allocator]
static ALLOCATOR: Counting<Mimalloc> = Counting::new(Mimalloc);

fn main() -> ExitCode {
    process::allocator::fit_address_space();
    // Until `disable-thp` is known.
    process::allocator::refuse_huge_pages();
    let allocator = Allocator {
        name: "mimalloc",
        held_bytes: || ALLOCATOR.held_bytes(),
        own_place: stdx::allocator::own_place,
        bytes_of: |place| ALLOCATOR.bytes_of(place),
        collect: allocator::collect,
        delay_purges: allocator::delay_purges,
        report: allocator::report,
    };
    hypercache::cli::hide_secrets();
    hypercache::cli::run(process::command_line::original().to_vec(), allocator)
}
