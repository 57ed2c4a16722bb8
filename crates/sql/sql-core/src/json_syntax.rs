//! Defines the accepted JSON syntax. Inference and decoding use the same parser, so they agree on which records are valid.

use jiter::Jiter;

/// Creates a JSON parser that also accepts a byte order mark, and `NaN` and `Infinity` as Python writes them.
#[inline]
pub(crate) fn parser(value: &[u8]) -> Jiter<'_> {
    Jiter::new(value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value)).with_allow_inf_nan()
}
