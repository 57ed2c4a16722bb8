//! Rights on what a schema refers to, at any depth. The errors of parsing, comparing and validating quote those schemas, too.

use std::collections::BTreeSet;

use klamm_registry::{Reference, Registry};
use klamm_schema::SchemaId;

/// A subject of the first schema that `references` lead to, and of which the caller may read no subject.
pub(crate) fn hidden_subject<'a>(
    registry: &'a Registry,
    references: &[Reference],
    may_read: &dyn Fn(&str) -> bool,
) -> Option<&'a str> {
    let mut seen = BTreeSet::new();
    let mut stack: Vec<_> = references.iter().map(|to| to.guid).collect();
    while let Some(guid) = stack.pop() {
        if !seen.insert(guid) {
            continue;
        }
        if !registry.uses(guid).any(|found| may_read(found.subject))
            && let Some(hidden) = registry.uses(guid).next()
        {
            return Some(hidden.subject);
        }
        if let Some(content) = registry.content(&guid) {
            stack.extend(content.references.iter().map(|to| to.guid));
        }
    }
    None
}

/// Whether a caller may read all that a schema refers to. An id is one of the default context. `may_read` gets qualified subjects.
pub fn may_read_references(registry: &Registry, id: SchemaId, may_read: &dyn Fn(&str) -> bool) -> bool {
    let guid = match id {
        SchemaId::Guid(guid) => Some(registry.own_guid(guid.0)),
        SchemaId::Id(id) => registry.guid_of("", id),
    };
    let content = guid.and_then(|guid| registry.content(&guid));
    content.is_some_and(|content| hidden_subject(registry, &content.references, may_read).is_none())
}
