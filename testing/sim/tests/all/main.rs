//! Scenarios in the simulator.

mod full;
mod memory;
mod seeds;
mod start;
