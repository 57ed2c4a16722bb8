//! `group.version` and `streams.version` are at their highest levels, unless an operator lowers them.

use std::sync::Arc;

use klamm_protocol::{ApiVersionsRequest, UpdateFeaturesRequest, update_features::FeatureUpdateKey};

use super::{Stores, broker, send_request};
use crate::{Broker, NoAclAuthorizer};

const UPGRADE: i8 = 1;
const DOWNGRADE: i8 = 2;
const ENABLE: (&str, i16, i8) = ("group.version", 1, UPGRADE);
const DISABLE: (&str, i16, i8) = ("group.version", 0, DOWNGRADE);

async fn start_broker() -> Arc<Broker> {
    broker(Stores::default().start().await, Arc::new(NoAclAuthorizer)).await
}

async fn update(broker: &Arc<Broker>, updates: &[(&'static str, i16, i8)]) -> Result<(), String> {
    let updates = updates.iter().map(|&(feature, max_version_level, upgrade_type)| FeatureUpdateKey {
        feature: feature.into(),
        max_version_level,
        upgrade_type,
        ..Default::default()
    });
    let request = UpdateFeaturesRequest { feature_updates: updates.collect(), ..Default::default() };
    let response = send_request(broker, 2, &request).await.unwrap();
    if response.error_code.is_ok() { Ok(()) } else { Err(response.error_message.unwrap().into_owned()) }
}

/// Returns the finalized level of `group.version` that ApiVersions reports, if any.
async fn finalized(broker: &Arc<Broker>) -> Option<i16> {
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let response = send_request(broker, 4, &request).await.unwrap();
    let supported = response.supported_features.iter().find(|one| one.name == "group.version").unwrap();
    assert_eq!((supported.min_version, supported.max_version), (0, 1));
    let found = response.finalized_features.iter().find(|one| one.name == "group.version");
    let level = found.map(|one| one.max_version_level);
    assert_eq!(broker.configs.group_version(), level.unwrap_or(0));
    level
}

#[tokio::test]
async fn group_version_can_be_lowered_and_raised() {
    let broker = start_broker().await;
    assert_eq!(finalized(&broker).await, Some(1));

    let message = update(&broker, &[("group.version", 2, UPGRADE)]).await.unwrap_err();
    assert!(message.ends_with("only supports versions 0-1"), "{message}");
    assert!(update(&broker, &[("group.version", 0, UPGRADE)]).await.is_err());
    update(&broker, &[DISABLE]).await.unwrap();
    assert_eq!(finalized(&broker).await, None);
    update(&broker, &[ENABLE]).await.unwrap();
    assert_eq!(finalized(&broker).await, Some(1));
}

#[tokio::test]
async fn streams_version_can_be_lowered() {
    let broker = start_broker().await;
    assert_eq!(broker.configs.streams_version(), 1);
    update(&broker, &[("streams.version", 0, DOWNGRADE)]).await.unwrap();
    assert_eq!(broker.configs.streams_version(), 0);
}
