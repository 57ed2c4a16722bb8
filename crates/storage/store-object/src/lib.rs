//! Object stores. [`open`] gives the whole store that a URL names, such as `s3://bucket/prefix`. [`ObjectDriver`] keeps one
//! journal as numbered objects: each put succeeds only if its name is free.
//!
//! ```text
//! <prefix>/entry/<key-epoch, 8 hex digits>/<slot, 16 hex digits>      one object for each journal entry
//! <prefix>/head/<slot, 16 hex digits>                                 head markers, the highest counts
//! ```
//!
//! Contract: a prefix holds one shard. The store must offer conditional create (`PutMode::Create`), and
//! strongly consistent reads and listings after a put. It must answer a put only when the object is durable.
//! S3, GCS and Azure do so. Any number of processes may use one prefix. The rules of `docs/adr/0002` alone
//! decide between them.
//!
//! **Deadlines.** Every call has one. A put that exceeds its deadline is
//! [`Unknown`](klamm_store::PutError::Unknown), because it may still land. [`Carrier`](klamm_store::Carrier) then reads the key and
//! puts the same bytes again. It repeats this for one minute for the whole append, plus the time that the
//! bytes need. After that, the append is [`Unknown`](klamm_store::AppendError::Unknown), and the owner drops
//! its state. A request that the store refuses is not repeated. An entry is written and durable at the same
//! moment.
//!
//! **`LocalFileSystem` is only for tests of this contract. It is not a durable storage class.** With
//! object_store 0.14.2, it behaves as follows:
//!
//! - Create is atomic, also between processes. The bytes go to a staged file `<name>#<n>`, which is then
//!   linked to its name. The link fails if the name is taken. A process that ends in between leaves a staged
//!   file. No listing and no get shows it. A store from [`open`] removes such files in the background,
//!   from its first check on.
//! - By default, nothing is synced, so a power cut loses acknowledged puts. `with_fsync(true)` syncs the file
//!   before the link and its folder after the link. This is still not enough here. A repeated put can find
//!   its own linked bytes and take them for durable before the folder is synced. A failed sync is an answer
//!   like any other, and later reads come from the page cache.
//! - Deletes are never synced. This does no harm, because a later trim deletes again.
//!
//! Use the storage class `disk` on local disks.

mod address;
mod aws;
mod backend;
mod blobs;
mod check;
mod client;
mod cloud;
mod driver;
mod environment;
mod error;
mod failure;
mod hedge;
mod http;
mod latency_estimator;
mod library;
mod names;
mod parts;
mod proxy;
mod refresh;
mod simulated;
mod staging;

pub use backend::{Objects, in_memory, objects, open, remove, simulated};
pub use blobs::ObjectBlobs;
pub use client::DEADLINE;
pub use driver::ObjectDriver;
pub use environment::reads_variable;
pub use staging::remove_interrupted_puts;
