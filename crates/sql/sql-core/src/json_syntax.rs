//! Which texts count as JSON. Inference and decoding use the same parser, so they agree on that.

use jiter::Jiter;

/// It takes a byte order mark, and `NaN` and `Infinity` as Python writes them.
#[inline]
pub(crate) fn parser(value: &[u8]) -> Jiter<'_> {
    Jiter::new(value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value)).with_allow_inf_nan()
}
