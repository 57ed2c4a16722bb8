//! Runs the carrier suite against the in-memory store, and against drivers with planted bugs.

mod example;
mod memory;
mod mutants;
mod newer;
mod read_only;
