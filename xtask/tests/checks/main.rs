//! Checks of the workspace's structure.

mod builds;
mod cycles;
mod generated_is_current;
mod layers;
mod rustc_wrapper;
mod tidy;
mod timestamps;
