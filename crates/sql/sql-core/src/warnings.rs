//! What a statement could not decode, or has left out. Each way into SQL shows it with the result.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Further kinds of warnings are only counted.
const KINDS_MAX: usize = 20;

/// The warnings of one statement.
#[derive(Debug, Default)]
pub struct Warnings(Mutex<Vec<Warning>>);

#[derive(Debug)]
struct Warning {
    what: String,
    /// How often it happened, and an example. None for a remark.
    cases: Option<(u64, String)>,
}

impl Warnings {
    /// Counts cases of one kind. It reads `{what}: {count}, such as {example}`.
    pub fn count(&self, what: &str, count: usize, example: impl FnOnce() -> String) {
        if count > 0 {
            self.with(what, |cases| cases.get_or_insert_with(|| (0, example())).0 += count as u64);
        }
    }

    /// Adds a remark, unless it was made before.
    pub fn note(&self, remark: &str) {
        self.with(remark, |_| {});
    }

    /// A line for each kind. They may quote data, with control characters escaped.
    pub fn texts(&self) -> Vec<String> {
        let line = |Warning { what, cases }: &Warning| {
            printable(&match cases {
                Some((count, example)) if example.is_empty() => format!("{what}: {count}"),
                Some((count, example)) => format!("{what}: {count}, such as {example}"),
                None => what.clone(),
            })
        };
        self.all().iter().map(line).collect()
    }

    /// Forgets them all.
    pub fn clear(&self) {
        self.all().clear();
    }

    fn with(&self, what: &str, change: impl FnOnce(&mut Option<(u64, String)>)) {
        let mut all = self.all();
        match all.iter().position(|known| known.what == what) {
            Some(at) => change(&mut all[at].cases),
            None if all.len() < KINDS_MAX => {
                change(&mut all.push_mut(Warning { what: what.to_owned(), cases: None }).cases)
            }
            None if all.len() == KINDS_MAX => {
                all.push(Warning { what: "there are further warnings".to_owned(), cases: None });
            }
            None => {}
        }
    }

    fn all(&self) -> MutexGuard<'_, Vec<Warning>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The start of a value, for a message.
pub fn excerpt(value: &[u8]) -> String {
    const BYTES_MAX: usize = 60;
    let start = String::from_utf8_lossy(&value[..value.len().min(BYTES_MAX)]);
    if value.len() > BYTES_MAX {
        printable(start.trim_end_matches('\u{fffd}')) + "…"
    } else {
        printable(&start)
    }
}

fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for sign in text.chars() {
        if sign.is_control() { printable.extend(sign.escape_default()) } else { printable.push(sign) }
    }
    printable
}

#[cfg(test)]
#[test]
fn cases_add_up() {
    let warnings = Warnings::default();
    warnings.count("none", 0, String::new);
    for example in ["a\n", "b"] {
        warnings.count("late", 2, || example.to_owned());
        warnings.note("remark");
    }
    assert_eq!(warnings.texts(), ["late: 4, such as a\\n", "remark"]);
}
