//! The resource usage of a process, as reported by the kernel.

use std::{fs, ops::Range, str::FromStr};

use anyhow::Context;

/// Kernel clock ticks per second in `/proc/PID/stat`; fixed by Linux for user space.
const TICKS_PER_SECOND: f64 = 100.0;

/// Totals since the process started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// User and system time.
    pub(crate) cpu_seconds: f64,
    /// Bytes sent to storage.
    pub(crate) bytes_written: f64,
    /// System calls that write, to files, sockets or anything else.
    pub(crate) write_calls: f64,
    /// Current resident set size.
    pub(crate) resident_bytes: f64,
    /// Peak resident set size.
    pub(crate) peak_bytes: f64,
}

impl Usage {
    /// Read the counters of a running process.
    pub(crate) fn of(process: u32) -> anyhow::Result<Self> {
        let read = |file: &str| {
            let path = format!("/proc/{process}/{file}");
            fs::read_to_string(&path).context(path)
        };
        let ticks: f64 = stat(process)?[OWN_TICKS].iter().sum();
        Ok(Self {
            cpu_seconds: ticks / TICKS_PER_SECOND,
            bytes_written: field(&read("io")?, "write_bytes:")?,
            write_calls: field(&read("io")?, "syscw:")?,
            resident_bytes: field(&read("status")?, "VmRSS:")? * 1024.0,
            peak_bytes: field(&read("status")?, "VmHWM:")? * 1024.0,
        })
    }

    /// The usage since `earlier`. Resident set sizes are not subtracted.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds - earlier.cpu_seconds,
            bytes_written: self.bytes_written - earlier.bytes_written,
            write_calls: self.write_calls - earlier.write_calls,
            resident_bytes: self.resident_bytes,
            peak_bytes: self.peak_bytes,
        }
    }
}

/// The CPU time of a process, of its children, and of those that have ended.
pub(crate) fn cpu_seconds_with_children(parent: u32) -> anyhow::Result<f64> {
    let all = fs::read_dir("/proc")?.filter_map(|entry| stat(entry.ok()?.file_name().to_str()?.parse().ok()?).ok());
    let family = all.filter(|fields| fields[PARENT] == f64::from(parent)).chain([stat(parent)?]);
    Ok(family.map(|fields| fields[ALL_TICKS].iter().sum::<f64>()).sum::<f64>() / TICKS_PER_SECOND)
}

/// The numbers in `/proc/PID/stat` that follow the state.
fn stat(process: u32) -> anyhow::Result<Vec<f64>> {
    let path = format!("/proc/{process}/stat");
    let stat = fs::read_to_string(&path).context(path)?;
    // The second field is the process name in parentheses, which may contain anything; the state is the third.
    let (_, fields) = stat.rsplit_once(')').context("no name in stat")?;
    Ok(fields.split_whitespace().skip(1).map(f64::from_str).collect::<Result<_, _>>()?)
}

const PARENT: usize = 0;
const OWN_TICKS: Range<usize> = 10..12;
const ALL_TICKS: Range<usize> = 10..14;

/// The number after `name` at the start of a line.
fn field(text: &str, name: &str) -> anyhow::Result<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)).with_context(|| format!("no {name}"))?;
    Ok(line.split_whitespace().next().with_context(|| format!("no value of {name}"))?.parse()?)
}
