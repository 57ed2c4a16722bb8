//! A writer that escapes query results when standard output is a terminal.
//!
//! Contract: no control character except the line feed is written, whatever the format and whichever broker produced it. JSON keeps its
//! meaning.

use std::io::{Result, Write};

use klamm_sql::{
    ResultFormat,
    terminal::{controls_escaped, escaped},
};

pub(super) struct TerminalWriter<W> {
    out: W,
    format: ResultFormat,
    /// The bytes after the last comma or line feed, which may end inside a UTF-8 character or an escape. A flush writes them.
    pending: Vec<u8>,
}

impl<W: Write> TerminalWriter<W> {
    pub(super) fn new(out: W, format: ResultFormat) -> Self {
        Self { out, format, pending: Vec::new() }
    }

    fn write_pending(&mut self) -> Result<()> {
        let bytes = std::mem::take(&mut self.pending);
        let escape = if matches!(self.format, ResultFormat::Csv | ResultFormat::SafeCsv) {
            escaped
        } else {
            controls_escaped
        };
        self.out.write_all(escape(&String::from_utf8_lossy(&bytes)).as_bytes())
    }
}

impl<W: Write> Write for TerminalWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        let complete = bytes.iter().rposition(|byte| b"\n,".contains(byte)).map_or(0, |at| at + 1);
        if complete > 0 {
            self.pending.extend(&bytes[..complete]);
            self.write_pending()?;
        }
        self.pending.extend(&bytes[complete..]);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        self.write_pending()?;
        self.out.flush()
    }
}

#[cfg(test)]
#[test]
fn escapes_input_written_one_byte_at_a_time() {
    let mut screen = TerminalWriter::new(Vec::new(), ResultFormat::Csv);
    "ü\u{9b},\\u0041\n\u{202e}".bytes().for_each(|byte| screen.write_all(&[byte]).unwrap());
    screen.flush().unwrap();
    assert_eq!(String::from_utf8(screen.out).unwrap(), "ü\\u009b,\\u005cu0041\n\\u202e");
}
