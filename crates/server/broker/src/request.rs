//! The path from a frame to its handler and back: sessions, the table of APIs, dispatch, quotas, and limits on responses.

pub(crate) mod activity;
pub(crate) mod apis;
pub(crate) mod client_id;
pub(crate) mod connections;
pub(crate) mod context;
pub(crate) mod dispatch;
pub(crate) mod error_response;
pub(crate) mod errors;
pub(crate) mod in_process;
pub(crate) mod listener;
pub(crate) mod matching;
pub(crate) mod occurrences;
pub(crate) mod private_api;
pub(crate) mod quotas;
pub(crate) mod response_budget;
pub(crate) mod response_memory;
pub(crate) mod restoring;
pub(crate) mod service;
pub(crate) mod session;
pub(crate) mod throttling;
