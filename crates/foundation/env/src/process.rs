//! What this process takes of the machine.

use std::fs;

/// What this process takes, as far as the system says it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Process {
    /// Memory that is in use, in bytes.
    pub resident_bytes: u64,
    /// Processor time since the start, in seconds.
    pub cpu_s: f64,
    /// Open files and connections.
    pub open_files: usize,
}

/// Pages and clock ticks as Linux has them for programs.
const PAGE_BYTES: u64 = 4096;
const TICKS_PER_SECOND: f64 = 100.0;

/// What this process takes now. Zeros on systems without `/proc`.
pub fn process() -> Process {
    let number = |text: Option<&str>| text.and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
    let memory = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let times = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The program's name may have spaces; what is counted here comes behind it.
    let times = times.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut times = times.split_whitespace().skip(11);
    let ticks = number(times.next()) + number(times.next());
    Process {
        resident_bytes: number(memory.split(' ').nth(1)) * PAGE_BYTES,
        cpu_s: ticks as f64 / TICKS_PER_SECOND,
        open_files: fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
    }
}

#[test]
fn this_process_takes_something() {
    let mine = process();
    assert!(mine.resident_bytes > 100_000 && mine.open_files > 2, "{mine:?}");
}
