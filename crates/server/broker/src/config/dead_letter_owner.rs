//! The [`Owner`] of a group's dead letters: the last user who set the dead-letter topic or enabled record copying.
//!
//! The owner is an entry in the group's stored configuration that clients can neither see nor change.

use klamm_cluster::{ConfigChange, ConfigsChange, topic_config::Configs};
use klamm_protocol::ErrorCode;

use super::{
    entries::Refusal,
    group_keys::{DEAD_LETTER_COPY_RECORD, DEAD_LETTER_OWNER_KEY, DEAD_LETTER_TOPIC},
};
use crate::{Operation, Owner, Resource, request::context::Incoming};

/// Authorizes a change to a group's dead-letter settings, and returns the change with the owner entry added.
pub(super) fn authorize_and_record_owner(
    incoming: &Incoming,
    group: &str,
    change: ConfigsChange,
    before: &Configs,
    after: &Configs,
) -> Result<ConfigsChange, Refusal> {
    let names_topic = match &change {
        ConfigsChange::Replace(_) => true,
        ConfigsChange::Incremental(changes) => changes.iter().any(|(name, _)| name == DEAD_LETTER_TOPIC.name),
    };
    let owner = owner_after_change(incoming, group, before, after, names_topic)?;
    let keys = [DEAD_LETTER_TOPIC.name, DEAD_LETTER_COPY_RECORD.name, DEAD_LETTER_OWNER_KEY];
    Ok(match change {
        ConfigsChange::Replace(mut configs) => {
            if let Some(owner) = owner {
                configs.insert(DEAD_LETTER_OWNER_KEY.to_owned(), owner);
            }
            ConfigsChange::Replace(configs)
        }
        ConfigsChange::Incremental(mut changes) => {
            // Always write the three entries together. Otherwise a concurrent change could pair one user's topic with another user's
            // permissions.
            if changes.iter().any(|(name, _)| keys.contains(&name.as_str())) {
                changes.retain(|(name, _)| !keys.contains(&name.as_str()));
                for key in keys {
                    let value =
                        if key == DEAD_LETTER_OWNER_KEY { owner.clone() } else { after.get(key).cloned() };
                    changes.push((key.to_owned(), value.map_or(ConfigChange::Delete, ConfigChange::Set)));
                }
            }
            ConfigsChange::Incremental(changes)
        }
    })
}

/// Returns the value of [`DEAD_LETTER_OWNER_KEY`] after a change. A user who only repeats the existing settings becomes the owner
/// only if the letters have no owner, or wait for a right that this user has.
fn owner_after_change(
    incoming: &Incoming,
    group: &str,
    before: &Configs,
    after: &Configs,
    names_topic: bool,
) -> Result<Option<String>, Refusal> {
    let Some(topic) = after.get(DEAD_LETTER_TOPIC.name).filter(|topic| !topic.is_empty()) else {
        return Ok(None);
    };
    let copies_records =
        |configs: &Configs| configs.get(DEAD_LETTER_COPY_RECORD.name).is_some_and(|value| value == "true");
    let works = |text: &String| {
        incoming.requests.access.owner_may(&Owner::parse(text), Operation::Write, Resource::Topic(topic))
    };
    let takes_over = names_topic
        && !before.get(DEAD_LETTER_OWNER_KEY).is_some_and(works)
        && incoming.may(Operation::Write, Resource::Topic(topic));
    if !takes_over
        && before.get(DEAD_LETTER_TOPIC.name) == Some(topic)
        && (copies_records(before) || !copies_records(after))
    {
        return Ok(before.get(DEAD_LETTER_OWNER_KEY).cloned());
    }
    if !incoming.authorize(Operation::Write, Resource::Topic(topic)) {
        let reason = format!("Dead letters need the right Write on the topic '{}'.", topic.escape_debug());
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, reason));
    }
    if copies_records(after) && !incoming.authorize(Operation::Read, Resource::Group(group)) {
        let reason = "Copying records into dead letters needs the right Read on the group.".to_owned();
        return Err((ErrorCode::GROUP_AUTHORIZATION_FAILED, reason));
    }
    Ok(incoming.requests.access.new_owner(&incoming.principal, incoming.peer.ip()))
}
