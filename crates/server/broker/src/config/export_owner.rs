//! The [`Owner`](crate::Owner) of a topic's Iceberg export: the user who turned it on, or who last changed its mode.

use klamm_cluster::topic_config::{Configs, EXPORT_OWNER, ICEBERG_MODE};
use klamm_protocol::ErrorCode;

use super::entries::Refusal;
use crate::{Operation, Owner, Resource, iceberg::is_exported, request::context::Incoming};

/// Authorizes a change of a topic's configuration, and returns the new value of [`EXPORT_OWNER`] if there is one. `names_mode` is true if
/// the request sets the mode. A reader who repeats it takes over an export whose owner is missing, or may no longer read.
pub(crate) fn after_change(
    incoming: &Incoming,
    topic: &str,
    before: &Configs,
    after: &Configs,
    names_mode: bool,
) -> Result<Option<String>, Refusal> {
    let Some(owner) = incoming.owner().filter(|_| is_exported(after) && names_mode) else { return Ok(None) };
    if before.get(ICEBERG_MODE) == after.get(ICEBERG_MODE) {
        let works = |text: &String| {
            incoming.requests.access.owner_may(&Owner::parse(text), Operation::Read, Resource::Topic(topic))
        };
        let takes_over = !before.get(EXPORT_OWNER).is_some_and(works)
            && incoming.may(Operation::Read, Resource::Topic(topic));
        return Ok(takes_over.then_some(owner));
    }
    if !incoming.authorize(Operation::Read, Resource::Topic(topic)) {
        let reason = "An export to an Iceberg table needs the right Read on the topic.".to_owned();
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, reason));
    }
    Ok(Some(owner))
}
