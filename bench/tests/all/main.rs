//! What the hot paths copy, and how they wait.

mod copies;
mod waiting;
