//! The suite of carriers, over memory and over carriers with bugs.

mod memory;
mod mutants;
mod newer;
