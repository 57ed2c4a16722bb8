//! Messages for the user, on standard error.

use std::{fmt::Display, io::Write as _};

/// Writes a line to standard error. Write errors are ignored, so a closed standard error does not stop a command.
pub(super) fn print_stderr(line: impl Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Formats a count with its noun: `1 partition`, `2 partitions`.
pub(super) fn plural(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
