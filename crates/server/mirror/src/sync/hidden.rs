//! Finds out whether the source may hide selected topics from the mirror.
//!
//! Kafka omits the topics that a user may not describe from the list of all topics. It does refuse a request that names such a topic,
//! whether or not the topic exists. So the mirror requests a sample name for each of its patterns, and for each ACL on topics.

use std::collections::BTreeSet;

use klamm_api::mirror::Settings;
use klamm_client::{Error, ErrorCode, Metadata};
use klamm_protocol::{MetadataRequest, metadata::MetadataRequestTopic};
use klamm_security::{Acl, AclFilter, Pattern, ResourceType};

use super::{RoundOutcome, SyncRound, summarize_names};
use crate::{findings::Finding, patterns};

/// The text that replaces each `*` of a pattern in a sample name.
const WILDCARD_SAMPLE: &str = "klamm-mirror-probe";
/// The maximum number of topics in one Metadata request.
const TOPICS_PER_REQUEST: usize = 500;

/// Returns the names of the selected topics, existing or not, whose permissions stand for those of all selected topics.
fn sample_names(settings: &Settings, acls: &[Acl]) -> BTreeSet<String> {
    let wildcards = settings.topics.iter().filter(|pattern| pattern.contains('*'));
    let mut samples: Vec<_> = wildcards.map(|pattern| pattern.replace('*', WILDCARD_SAMPLE)).collect();
    samples.extend(settings.topics.is_empty().then(|| WILDCARD_SAMPLE.to_owned()));
    let mut names = BTreeSet::from_iter(samples.clone());
    for acl in acls.iter().filter(|acl| acl.resource == ResourceType::Topic && acl.name != "*") {
        match acl.pattern {
            Pattern::Literal => drop(names.insert(acl.name.clone())),
            Pattern::Prefixed => names.extend(samples.iter().map(|sample| format!("{}{sample}", acl.name))),
        }
    }
    // Kafka's internal topics are never copied, and a topic that the settings name in full has a finding of its own.
    names.retain(|name| {
        !name.starts_with("__")
            && !settings.topics.contains(name)
            && patterns::is_topic_selected(settings, name)
    });
    names
}

impl SyncRound<'_> {
    /// Adds a warning and the finding `topics` if the mirror may not describe all the topics that its patterns select.
    pub(super) async fn report_hidden_topics(
        &self,
        metadata: &Metadata,
        outcome: &mut RoundOutcome,
    ) -> Result<(), Error> {
        // A source without an authorizer refuses this request. The step that copies ACLs reports all other errors.
        let acls = self.source.acls(&AclFilter::default()).await.unwrap_or_default();
        let mut names = Vec::from_iter(sample_names(&self.stored.settings, &acls));
        names.retain(|name| !metadata.topics.contains_key(name));
        let mut denied = Vec::new();
        for chunk in names.chunks(TOPICS_PER_REQUEST) {
            let topic = |name: &String| MetadataRequestTopic {
                name: Some(name.clone().into()),
                ..Default::default()
            };
            let request = MetadataRequest {
                topics: Some(chunk.iter().map(topic).collect()),
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            let raw_response = self.source.call(None, &request, i16::MAX).await?;
            for topic in raw_response.get()?.topics {
                if topic.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
                    denied.extend(topic.name.map(|name| name.replace(WILDCARD_SAMPLE, "*")));
                }
            }
        }
        if !denied.is_empty() {
            let warning = format!(
                "the source may hide topics, which are then not copied: the mirror lacks Describe on {}",
                summarize_names(&denied)
            );
            outcome.findings.push(Finding::new("topics", warning.clone()));
            outcome.plan.warnings.push(warning);
        }
        Ok(())
    }
}
