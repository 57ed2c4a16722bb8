//! Finds the selected topics that the mirror does not copy. It compares the source's metadata with this cluster's, and so does not
//! depend on why a round left a topic out. This module does no I/O.

use klamm_api::mirror::Settings;
use klamm_client::Metadata;
use klamm_cluster::{Cluster, MirrorPhase};

use crate::{findings::Finding, patterns};

/// Returns the names of the source's topics that the mirror's patterns select.
pub(super) fn selected_topics(settings: &Settings, source: &Metadata) -> Vec<String> {
    let public = source.topics.values().filter(|topic| !topic.internal).map(|topic| &topic.name);
    public.filter(|name| patterns::is_topic_selected(settings, name)).cloned().collect()
}

/// Returns those of the `selected` topics of which this cluster has no copy.
pub(crate) fn missing_topics(image: &Cluster, mirror: &str, selected: &[String]) -> Vec<String> {
    let has_copy = |name: &str| {
        let entry = image.mirrors().get(mirror).and_then(|mirror| mirror.topics.get(name));
        entry.is_some_and(|entry| image.topic(entry.id).is_some())
    };
    selected.iter().filter(|name| !has_copy(name.as_str())).cloned().collect()
}

/// Returns a finding for each topic that is missing here, has failed, or is missing at the source.
pub(crate) fn topic_findings(
    image: &Cluster,
    mirror: &str,
    settings: &Settings,
    source: &Metadata,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for name in missing_topics(image, mirror, &selected_topics(settings, source)) {
        let reason = match image.topic_named(name.as_str()) {
            Some(_) => {
                "it is not copied, because this cluster has its own topic of that name; stop its clients here, and delete it"
            }
            None => "it is not copied; the mirror's status has the reason",
        };
        findings.push(Finding::of_topic("topic", &name, reason));
    }
    let Some(mirror) = image.mirrors().get(mirror) else { return findings };
    for (name, entry) in mirror.topics.iter().filter(|(_, entry)| image.topic(entry.id).is_some()) {
        let reason = match &entry.phase {
            MirrorPhase::Failed(reason) => {
                format!("it has failed: {reason}; delete it here to copy it again")
            }
            MirrorPhase::Mirroring if !source.topics.contains_key(name) => {
                "the source no longer has it, or hides it from the mirror; delete it here to follow"
                    .to_owned()
            }
            _ => continue,
        };
        findings.push(Finding::of_topic("topic", name, reason));
    }
    // Kafka omits the topics that a user may not describe, so a pattern without a match may stand for a topic that is left behind.
    for pattern in &settings.topics {
        if !source.topics.keys().chain(mirror.topics.keys()).any(|name| patterns::matches(pattern, name)) {
            let reason = "the source has no such topic, or hides it from the mirror";
            findings.push(Finding::of_topic("topic", pattern, reason));
        }
    }
    findings
}
