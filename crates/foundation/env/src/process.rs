//! The resource usage of this process.

use std::fs;

/// The resource usage of this process, as the operating system reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ProcessUsage {
    /// The resident set size, in bytes.
    pub resident_bytes: u64,
    /// The user and system CPU time since the process started, in seconds.
    pub cpu_s: f64,
    /// The number of open file descriptors, including sockets.
    pub open_files: usize,
}

/// The units that Linux uses in `/proc`: the page size, and the clock ticks per second.
const PAGE_BYTES: u64 = 4096;
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the current resource usage of this process. All values are zero on systems without `/proc`.
pub fn process() -> ProcessUsage {
    let number = |text: Option<&str>| text.and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
    let memory = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let times = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The program's name may contain spaces, so count the fields after its closing parenthesis.
    let times = times.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut times = times.split_whitespace().skip(11);
    let ticks = number(times.next()) + number(times.next());
    ProcessUsage {
        resident_bytes: number(memory.split(' ').nth(1)) * PAGE_BYTES,
        cpu_s: ticks as f64 / TICKS_PER_SECOND,
        open_files: fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
    }
}

#[test]
fn reports_memory_and_open_files() {
    let usage = process();
    assert!(usage.resident_bytes > 100_000 && usage.open_files > 2, "{usage:?}");
}
