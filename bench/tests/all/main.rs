//! What the hot paths copy, how they wait, and the simulated controller.

mod controller;
mod copies;
mod waiting;
