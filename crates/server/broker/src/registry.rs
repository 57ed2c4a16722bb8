//! The schema registry in the broker (`docs/adr/0043`): what `klamm-registry-api` needs to respond to Confluent's REST API.
//!
//! Contract: any broker responds, and a caller has the same rights by HTTP and on a Kafka listener. A request that has submitted a
//! change runs to its end, audit line included, even if its caller leaves.
//!
//! Code map: `host` has the rights and the audit lines, `controller` the calls to the controller, `wire` the private API of the Kafka
//! listeners, `external` the rights at another registry, and `metrics` the counters.

pub(crate) mod controller;
mod external;
mod host;
pub(crate) mod metrics;
pub(crate) mod wire;

pub use klamm_registry_api::{BODY_BYTES_MAX, CONTENT_TYPE, ROOTS, Request, Response};

pub(crate) use self::host::topic_of;
pub use self::{external::MayReadAny, host::Caller, metrics::RegistryMetrics};
