//! Copies a range of a topic's records to another topic, or returns dead letters to their topics (`docs/adr/0098`). It is a client of any
//! Kafka broker. The command line and REST use it, and its [`Guard`] for their other writes.
//!
//! Contract: each step commits its records and its progress in one transaction. So the same job can be opened again after any failure, and
//! `read_committed` consumers get each record once.

mod checkpoint;
mod copier;
mod earlier;
mod error;
mod extent;
mod guard;
mod job;
mod letters;
mod partitioner;
mod range;
mod reader;
mod redrive;
mod refusal;
mod schemas;
mod survey;
mod target;
mod undecodable;
mod writer;

pub use copier::{Copier, Progress};
pub use error::CopyError;
pub use guard::{Choices, Guard, Risk};
pub use job::{Destination, Job, Placement};
pub use partitioner::Partitioner;
pub use range::{Moment, RecordRange, Start, TimeWindow};
pub use refusal::{Decision, Refusal};
pub use survey::Findings;
