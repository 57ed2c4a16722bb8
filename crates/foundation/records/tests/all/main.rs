//! Golden tests and property tests of record batches.

mod golden;
mod legacy;
mod properties;
