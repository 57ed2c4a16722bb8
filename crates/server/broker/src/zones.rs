//! Serves clients within their zone (`docs/adr/0074`). For a partition whose owner is in another zone, a broker in the client's zone acts
//! as the leader. It is called the proxy.
//!
//! `map` finds a client's zone, and `proxies` chooses its leaders. A proxy handles Produce with `produce::relay`, Fetch with
//! `fetch::proxied`, and the other requests for leaders with `forward`. `traffic` counts the bytes that still cross zones.

pub(crate) mod forward;
pub(crate) mod map;
mod proxies;
pub(crate) mod service;
pub(crate) mod traffic;
