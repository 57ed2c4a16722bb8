//! The text notation for an ACL's resource: `topic:orders`, `topic:sales-*`, `group:*`, `cluster`.

use crate::{ANY, Acl, CLUSTER, Pattern, ResourceType};

impl Acl {
    /// Formats the ACL's resource, such as `topic:sales-*`.
    pub fn resource_text(&self) -> String {
        let star = if self.pattern == Pattern::Prefixed { ANY } else { "" };
        match self.resource {
            ResourceType::Cluster => "cluster".to_owned(),
            kind => format!("{}:{}{star}", kind.name().to_lowercase(), self.name),
        }
    }
}

/// Parses the notation of [`Acl::resource_text`]. Returns `None` if the text is not a valid resource.
pub fn resource(text: &str) -> Option<(ResourceType, Pattern, &str)> {
    let (kind, name) = text.split_once(':').unwrap_or((text, CLUSTER));
    let kind = ResourceType::named(kind)?;
    if (kind == ResourceType::Cluster) != (name == CLUSTER) || name.is_empty() {
        return None;
    }
    Some(match name.strip_suffix(ANY) {
        Some(prefix) if !prefix.is_empty() => (kind, Pattern::Prefixed, prefix),
        _ => (kind, Pattern::Literal, name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Operation, Permission};

    #[test]
    fn resources_round_trip() {
        for text in ["topic:orders", "topic:sales-*", "group:*", "transactionalid:a:b", "cluster"] {
            let (resource, pattern, name) = resource(text).expect(text);
            let acl = Acl {
                resource,
                pattern,
                name: name.to_owned(),
                principal: "User:a".to_owned(),
                host: ANY.to_owned(),
                operation: Operation::Read,
                permission: Permission::Allow,
            };
            assert_eq!(acl.resource_text(), text);
        }
        for bad in ["", "topic", "topic:", "orders", "cluster:mine", "queue:a"] {
            assert_eq!(resource(bad), None, "{bad}");
        }
    }
}
