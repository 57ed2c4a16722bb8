//! The broker's side of the schema registry (`docs/adr/0043`). It provides what `klamm-registry-api` needs to serve Confluent's REST API.
//!
//! Contract: any broker can serve a request, and a caller has the same permissions over HTTP as on a Kafka listener. A request that has
//! submitted a change runs to completion, including its audit line, even if its caller disconnects.
//!
//! Code map: `host` has the permissions and the audit lines, `controller` the calls to the controller, `wire` the private API of the Kafka
//! listeners, `external` the interface and the permissions of an external registry, and `metrics` the counters.

pub(crate) mod controller;
pub(crate) mod external;
mod host;
pub(crate) mod metrics;
pub(crate) mod service;
pub(crate) mod wire;

pub use klamm_registry_api::{BODY_BYTES_MAX, CONTENT_TYPE, ROOTS, Request, Response};
pub use klamm_schema::{Schema, SchemaId};

pub(crate) use self::host::acl_topic_of_subject;
pub use self::{
    external::{ExternalRegistry, SchemaLookupError, SubjectReadCheck},
    host::Caller,
    metrics::RegistryMetrics,
};
