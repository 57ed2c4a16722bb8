//! Messages for the user, on standard error.

use std::{fmt::Display, io::Write as _};

/// Formats a size in the largest binary unit that gives a value of at least 1.
pub(super) fn format_size(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

/// Writes a line to standard error. Write errors are ignored, so a closed standard error does not stop a command.
pub(super) fn print_stderr(line: impl Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Formats a count with its noun: `1 partition`, `2 partitions`.
pub(super) fn plural(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
