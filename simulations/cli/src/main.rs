//! `simulate`: runs simulated clusters from seeds, and reports failures so that they can be reproduced.
//!
//! Threads, clocks and files are here and not in the simulator: one world belongs to one thread, and its seed
//! determines it completely.

mod args;
mod case;
mod command;
mod corpus;
mod pool;
mod progress;
mod report;
mod tally;

use std::{
    io::{self, Write},
    process::ExitCode,
};

use clap::Parser;

use args::{Args, Command};

/// Worlds make many small allocations, which take a seventh of their time with the default allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Whether the command found a failure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verdict {
    Passed,
    Failed,
    /// Its input has mistakes, which it has printed.
    #[cfg(feature = "servers")]
    Refused,
}

fn main() -> ExitCode {
    // A failed assertion of the core is a finding like any other, and is reported as one.
    std::panic::set_hook(Box::new(|panic| {
        if !simulations::run::is_in_world() {
            let _ = writeln!(io::stderr(), "simulate: {panic}");
        }
    }));
    let args = Args::parse();
    let mut out = io::BufWriter::new(IgnoreBrokenPipe(io::stdout().lock()));
    let done = execute(&args, &mut out).and_then(|verdict| Ok(out.flush().map(|()| verdict)?));
    match done {
        Ok(Verdict::Passed) => ExitCode::SUCCESS,
        Ok(Verdict::Failed) => ExitCode::from(1),
        #[cfg(feature = "servers")]
        Ok(Verdict::Refused) => ExitCode::from(2),
        Err(error) => {
            // Nothing more can be done if even this cannot be written.
            let _ = writeln!(io::stderr(), "simulate: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn execute(args: &Args, out: &mut impl Write) -> anyhow::Result<Verdict> {
    #[cfg(feature = "defects")]
    let defect = command::power::plant(args.defect.as_deref())?;
    match &args.command {
        Command::Run(run) => command::run::run(run, out),
        Command::Replay(replay) => command::replay::replay(replay, out),
        Command::Conversations(which) => command::conversations::conversations(which, out),
        Command::Shrink(shrink) => command::shrink::shrink(shrink, out),
        Command::Keep(keep) => command::keep::keep(keep, out),
        #[cfg(feature = "servers")]
        Command::Servers(servers) => command::servers::servers(servers, out),
        #[cfg(feature = "servers")]
        Command::File { options, output } => command::file::file(options, *output, out),
        #[cfg(feature = "servers")]
        Command::FileSeed => command::file::seed::serve(out).map(|()| Verdict::Passed),
        #[cfg(feature = "mutants")]
        Command::Mutants(mutants) => command::mutants::mutants(mutants, out),
        Command::Scenarios => Ok(command::scenarios::scenarios(out).map(|()| Verdict::Passed)?),
        #[cfg(feature = "defects")]
        Command::Power(power) => command::power::power(power, defect, out),
    }
}

/// Discards the output once its reader has closed the pipe, so that the command still reaches its verdict.
struct IgnoreBrokenPipe<W>(W);

impl<W: Write> Write for IgnoreBrokenPipe<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(bytes.len()),
            result => result,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.0.flush() {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }
}
