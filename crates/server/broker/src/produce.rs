//! What a batch passes before it is appended: validation, also by schemas, memory limits, and the order of a connection's requests.

pub(crate) mod inflate_budget;
pub(crate) mod order;
pub(crate) mod producer_ids;
pub(crate) mod refusal;
pub(crate) mod schemas;
pub(crate) mod validation;
pub(crate) mod window;
