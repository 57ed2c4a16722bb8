//! Tests of the copies and waits on the hot paths, and of the simulated controller.

mod controller;
mod copies;
mod waiting;
