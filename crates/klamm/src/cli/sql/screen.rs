//! Standard output as a terminal.
//!
//! Contract: no control character but the line feed passes, whatever the form is and whichever broker has written it. JSON keeps its meaning.

use std::io::{Result, Write};

use klamm_sql::{
    ResultFormat,
    terminal::{controls_escaped, escaped},
};

pub(super) struct Screen<W> {
    out: W,
    form: ResultFormat,
    /// What may end within a character or an escape. A flush writes it.
    waiting: Vec<u8>,
}

impl<W: Write> Screen<W> {
    pub(super) fn new(out: W, form: ResultFormat) -> Self {
        Self { out, form, waiting: Vec::new() }
    }

    fn show_waiting(&mut self) -> Result<()> {
        let bytes = std::mem::take(&mut self.waiting);
        let escape = if matches!(self.form, ResultFormat::Csv | ResultFormat::SafeCsv) {
            escaped
        } else {
            controls_escaped
        };
        self.out.write_all(escape(&String::from_utf8_lossy(&bytes)).as_bytes())
    }
}

impl<W: Write> Write for Screen<W> {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        let whole = bytes.iter().rposition(|byte| b"\n,".contains(byte)).map_or(0, |at| at + 1);
        if whole > 0 {
            self.waiting.extend(&bytes[..whole]);
            self.show_waiting()?;
        }
        self.waiting.extend(&bytes[whole..]);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        self.show_waiting()?;
        self.out.flush()
    }
}

#[cfg(test)]
#[test]
fn bytes_may_come_one_by_one() {
    let mut screen = Screen::new(Vec::new(), ResultFormat::Csv);
    "ü\u{9b},\\u0041\n\u{202e}".bytes().for_each(|byte| screen.write_all(&[byte]).unwrap());
    screen.flush().unwrap();
    assert_eq!(String::from_utf8(screen.out).unwrap(), "ü\\u009b,\\u005cu0041\n\\u202e");
}
