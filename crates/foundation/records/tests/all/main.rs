//! Batches against fixed bytes, and by their properties.

mod golden;
mod properties;
