//! Lets the tests reuse the build of `cargo run` (`docs/adr/0084`).
//!
//! Cargo compiles a library and all its dependents again if a test needs one more feature of it. This crate is a default member of the
//! workspace, and requests those features. No crate depends on it, so `--package klamm` and `cargo install` build without them.
