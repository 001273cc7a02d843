//! The `meridian` binary.

use std::process::ExitCode;

/// Each call makes many small allocations. With the system allocator, the server uses an eighth more CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cluster::entry_point::main()
}
