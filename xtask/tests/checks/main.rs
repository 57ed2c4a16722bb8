//! Checks of the workspace's structure.

mod builds;
mod cycles;
mod generated_is_current;
mod layers;
mod links;
mod principals;
mod runner;
mod tidy;
mod timestamps;
