//! The storage backend for object stores. [`open`] returns the backend for a URL such as `s3://bucket/prefix`. [`ObjectDriver`] stores one
//! journal as numbered objects, and each put succeeds only if no object has its name yet.
//!
//! ```text
//! <prefix>/entry/<key-epoch, 8 hex digits>/<slot, 16 hex digits>      one object for each journal entry
//! <prefix>/head/<slot, 16 hex digits>                                 head markers; the highest is current
//! ```
//!
//! Contract: a prefix holds one shard. The store must offer conditional create (`PutMode::Create`), and strongly consistent reads and
//! listings after a put. It must acknowledge a put only when the object is durable. S3, GCS and Azure do so. Any number of processes may
//! use one prefix; only the rules of `docs/adr/0002` arbitrate between them.
//!
//! **Deadlines.** Every call has one. A put that exceeds its deadline is [`Unknown`](klamm_store::PutError::Unknown), because it may still
//! take effect. [`Carrier`](klamm_store::Carrier) then reads the key and puts the same bytes again. It retries for one minute per append,
//! plus the transfer time of the bytes. After that, the append is [`Unknown`](klamm_store::AppendError::Unknown), and the owner drops its
//! state. A request that the store refuses is not retried. An entry becomes written and durable at the same moment.
//!
//! **`LocalFileSystem` is only for tests of this contract. It is not a durable storage class.** With object_store 0.14.2, it behaves as
//! follows:
//!
//! - Create is atomic, also between processes. The bytes go to a staging file `<name>#<n>`, which is then linked to its name. The link
//!   fails if the name exists. A process that exits in between leaves the staging file behind, invisible to listings and gets. A store from
//!   [`open`] removes such files in the background, starting with its first check.
//! - By default, nothing is synced, so a power cut loses acknowledged puts. `with_fsync(true)` syncs the file before the link and its
//!   folder after the link. This is still not enough here. A retried put can find its own linked bytes and treat them as durable before the
//!   folder is synced. A failed sync is returned as an ordinary error, and later reads come from the page cache.
//! - Deletes are never synced. This does no harm, because a later trim deletes again.
//!
//! Use the storage class `disk` on local disks.

mod address;
mod aws;
mod aws_identity;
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
mod overlap;
mod paging;
mod parts;
mod probes;
mod refresh;
mod reserve;
mod rotation;
mod simulated;
mod staging;

pub use aws_identity::{AwsIdentity, AwsIdentityError};
pub use backend::{DirectStoreAccess, in_memory, objects, open, remove, simulated};
pub use blobs::ObjectBlobs;
pub use client::BASE_CALL_TIMEOUT;
pub use driver::ObjectDriver;
pub use environment::reads_variable;
pub use staging::remove_interrupted_puts;
