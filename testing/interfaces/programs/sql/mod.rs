//! Programs that were written against releases, with the feature `sql`. They do not change: see testing/interfaces/README.md.

#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "pins are only type-checked, and repeat the signatures of the release")]
mod generated;
mod release_d0f5763;
