//! Programs that were written against releases, with the default features. They do not change: see testing/interfaces/README.md.

#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "pins are only type-checked, and repeat the signatures of the release")]
mod generated;
mod release_4549bc0;
mod release_d0f5763;
mod release_e625685;
