//! ApiVersions v0-5 (KIP-35, KIP-511, KIP-584). Anyone may ask. Of Kafka's
//! features Klamm has `group.version` (KIP-848) and `transaction.version` (KIP-890). Its own is `klamm.format.level`.
//! v5: a client that expects another cluster or broker at this address gets REBOOTSTRAP_REQUIRED (KIP-1242).

use klamm_cluster::ConfigOwner;
use klamm_model::FormatLevel;
use klamm_protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, ErrorCode, Uuid,
    api_versions::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey},
};

use crate::{
    Broker, mirror,
    registry::wire,
    request::{
        apis::served,
        context::{Incoming, Stop},
    },
    snapshot,
};

/// The node id of a client that expects no particular broker.
const ANY_NODE: i32 = -1;

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: ApiVersionsRequest<'a>,
) -> Result<ApiVersionsResponse<'a>, Stop> {
    let named = |text: &str| {
        let end = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
        text.chars().all(inner) && end(text.chars().next()) && end(text.chars().last())
    };
    if incoming.version >= 3
        && !(named(&request.client_software_name) && named(&request.client_software_version))
    {
        return Ok(ApiVersionsResponse { error_code: ErrorCode::INVALID_REQUEST, ..Default::default() });
    }
    if let Err(error_code) = check_identity(&incoming.broker, request.cluster_id.as_deref(), request.node_id)
    {
        return Ok(ApiVersionsResponse { error_code, ..Default::default() });
    }
    incoming.login.set_software(&request.client_software_name, &request.client_software_version);
    let mut api_keys: Vec<_> = served().iter().map(|served| row(served.key)).collect();
    if &*incoming.client.name == klamm_backup_api::CLIENT_ID {
        let (api_key, version) = (klamm_backup_api::API_KEY, klamm_backup_api::API_VERSION);
        api_keys.push(ApiVersion { api_key, min_version: version, max_version: version });
    }
    if &*incoming.client.name == snapshot::CLIENT_ID {
        let (api_key, version) = snapshot::API;
        api_keys.push(ApiVersion { api_key, min_version: version, max_version: version });
    }
    if &*incoming.client.name == mirror::wire::CLIENT_ID {
        let (api_key, version) = mirror::wire::API;
        api_keys.push(ApiVersion { api_key, min_version: version, max_version: version });
    }
    if &*incoming.client.name == klamm_access_api::CLIENT_ID {
        let (api_key, version) = klamm_access_api::API;
        api_keys.push(ApiVersion { api_key, min_version: version, max_version: version });
    }
    if request.client_software_name == wire::SOFTWARE_NAME {
        let (api_key, version) = (wire::API_KEY, wire::API_VERSION);
        api_keys.push(ApiVersion { api_key, min_version: version, max_version: version });
    }
    Ok(ApiVersionsResponse {
        api_keys,
        supported_features: supported(incoming),
        finalized_features_epoch: 0,
        finalized_features: finalized(&incoming.broker),
        ..Default::default()
    })
}

/// Checks that this is the broker that the client expects. A client names both ids, or neither.
fn check_identity(broker: &Broker, cluster_id: Option<&str>, node_id: i32) -> Result<(), ErrorCode> {
    match (cluster_id, node_id) {
        (None, ANY_NODE) => Ok(()),
        (None, _) | (Some(_), ANY_NODE) => Err(ErrorCode::INVALID_REQUEST),
        (Some(_), _) => {
            let own = broker.local_shards.image.load().id().map(|id| Uuid(id).to_string());
            let is_expected = own.as_deref() == cluster_id && node_id == broker.id();
            if is_expected { Ok(()) } else { Err(ErrorCode::REBOOTSTRAP_REQUIRED) }
        }
    }
}

fn supported<'a>(incoming: &Incoming) -> Vec<SupportedFeatureKey<'a>> {
    let image = incoming.broker.local_shards.image.load();
    let own = image.broker(incoming.broker.id()).map(|own| own.registration.format_levels());
    let (min, max) = own.unwrap_or(FormatLevel::FIRST..=FormatLevel::NEWEST).into_inner();
    let mut features = vec![SupportedFeatureKey {
        name: FormatLevel::FEATURE.into(),
        min_version: min.0,
        max_version: max.0,
    }];
    // Some older clients can't read a feature whose lowest level is 0.
    if incoming.version >= LEVEL_0_SINCE {
        features.extend(FEATURES.map(|feature| SupportedFeatureKey {
            name: feature.name.into(),
            min_version: 0,
            max_version: feature.level_max,
        }));
    }
    features
}

/// As in Kafka, a feature at level 0 is left out.
fn finalized<'a>(broker: &Broker) -> Vec<FinalizedFeatureKey<'a>> {
    let format_level = broker.local_shards.image.load().format_level();
    let levels = [
        (FormatLevel::FEATURE, format_level.0),
        (GROUP_VERSION.name, broker.group_version()),
        (SHARE_VERSION.name, broker.share_version()),
        (TRANSACTION_VERSION.name, broker.feature_level(TRANSACTION_VERSION)),
    ];
    let features = levels.into_iter().filter(|(_, level)| *level > 0).map(|(name, level)| {
        FinalizedFeatureKey { name: name.into(), max_version_level: level, min_version_level: level }
    });
    features.collect()
}

/// One of Kafka's features. Its levels begin at 0.
#[derive(Clone, Copy)]
pub(crate) struct Feature {
    pub(crate) name: &'static str,
    /// The highest level, which holds unless an operator lowers it.
    pub(crate) level_max: i16,
    /// Below this format level the feature is at level 0.
    pub(crate) needs: FormatLevel,
}

/// 1: groups may use the consumer protocol.
const GROUP_VERSION: Feature =
    Feature { name: "group.version", level_max: 1, needs: FormatLevel::CONSUMER_GROUPS };
/// 1: share groups. 2: their dead-letter topics.
const SHARE_VERSION: Feature =
    Feature { name: "share.version", level_max: 2, needs: FormatLevel::SHARE_GROUPS };
/// 2: the epoch rises with each transaction, and a batch adds its partition. The broker serves all levels at all times.
const TRANSACTION_VERSION: Feature =
    Feature { name: "transaction.version", level_max: 2, needs: FormatLevel::FIRST };
/// Those of Kafka's features that Klamm has.
pub(crate) const FEATURES: [Feature; 3] = [GROUP_VERSION, SHARE_VERSION, TRANSACTION_VERSION];
/// The first version whose clients know of level 0 (KIP-1022).
const LEVEL_0_SINCE: i16 = 4;

impl Broker {
    /// The finalized level of a feature.
    pub(crate) fn feature_level(&self, feature: Feature) -> i16 {
        let image = self.local_shards.image.load();
        if image.format_level() < feature.needs {
            return 0;
        }
        let changed = image.configs_of(&ConfigOwner::Features);
        changed.get(feature.name).and_then(|level| level.parse().ok()).unwrap_or(feature.level_max)
    }

    /// The finalized level of `group.version`: 1 if groups may use the consumer protocol (KIP-848), else 0.
    pub(crate) fn group_version(&self) -> i16 {
        self.feature_level(GROUP_VERSION)
    }

    /// The finalized level of `share.version`.
    pub(crate) fn share_version(&self) -> i16 {
        self.feature_level(SHARE_VERSION)
    }
}

/// The versions of an API that clients are told.
pub(crate) fn row(key: ApiKey) -> ApiVersion {
    let versions = key.advertised();
    ApiVersion { api_key: key.key(), min_version: *versions.start(), max_version: *versions.end() }
}
