//! How people write what a rule is about: `topic:orders`, `topic:sales-*`, `group:*`, `cluster`.

use crate::{ANY, Acl, CLUSTER, Pattern, ResourceType};

impl Acl {
    /// What the rule is about.
    pub fn resource_text(&self) -> String {
        let star = if self.pattern == Pattern::Prefixed { ANY } else { "" };
        match self.resource {
            ResourceType::Cluster => "cluster".to_owned(),
            kind => format!("{}:{}{star}", kind.name().to_lowercase(), self.name),
        }
    }
}

/// What [`Acl::resource_text`] gives. None if it is no resource.
pub fn resource(text: &str) -> Option<(ResourceType, Pattern, &str)> {
    let (kind, name) = text.split_once(':').unwrap_or((text, CLUSTER));
    let kind = ResourceType::named(kind)?;
    if (kind == ResourceType::Cluster) != (name == CLUSTER) || name.is_empty() {
        return None;
    }
    Some(match name.strip_suffix(ANY) {
        Some(begins) if !begins.is_empty() => (kind, Pattern::Prefixed, begins),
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
