//! Selects the group of `sim consumer-groups` or `sim streams-groups`. The two scenarios differ in nothing else.

use klamm_node::Config;

use crate::{consumer_group, guide::Guide, model::Shared, streams_group};

/// The protocol of a simulated group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupProtocol {
    /// A consumer group of KIP-848.
    Consumer,
    /// A streams group of KIP-1071.
    Streams,
}

impl GroupProtocol {
    pub(crate) fn configure(self, config: &mut Config) {
        match self {
            Self::Consumer => consumer_group::configure(config),
            Self::Streams => streams_group::configure(config),
        }
    }

    pub(crate) async fn run(self, guide: Guide, model: Shared) {
        match self {
            Self::Consumer => consumer_group::run(guide, model).await,
            Self::Streams => streams_group::run(guide, model).await,
        }
    }
}
