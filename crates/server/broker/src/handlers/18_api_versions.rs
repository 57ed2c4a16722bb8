//! ApiVersions v0-5 (KIP-35, KIP-511, KIP-584). It requires no authentication. Of Kafka's features, Klamm supports `group.version`
//! (KIP-848), `share.version`, `streams.version` and `transaction.version` (KIP-890). Its own feature is `klamm.format.level`.
//! v5: a client that expects another cluster or broker at this address gets REBOOTSTRAP_REQUIRED (KIP-1242).

use klamm_cluster::ConfigOwner;
use klamm_model::FormatLevel;
use klamm_protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, ErrorCode, Uuid,
    api_versions::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey},
};

use crate::{
    ConfigService, iceberg, mirror,
    registry::wire,
    request::{
        apis::served,
        context::{NoResponse, Routed},
    },
    snapshot,
};

/// The node id that a client sends if it expects no particular broker.
const ANY_NODE: i32 = -1;
/// The private APIs that are advertised only to one client id, each with its key and version.
const PRIVATE_APIS: [(&str, (i16, i16)); 6] = [
    (crate::operations::CLIENT_ID, crate::operations::API),
    (klamm_api::backup::CLIENT_ID, (klamm_api::backup::API_KEY, klamm_api::backup::API_VERSION)),
    (snapshot::CLIENT_ID, snapshot::API),
    (mirror::wire::CLIENT_ID, mirror::wire::API),
    (klamm_api::access::CLIENT_ID, klamm_api::access::API),
    (iceberg::CLIENT_ID, iceberg::API),
];

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, ConfigService>,
    request: ApiVersionsRequest<'a>,
) -> Result<ApiVersionsResponse<'a>, NoResponse> {
    let is_valid_name = |text: &str| {
        let is_valid_edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        let is_valid_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
        text.chars().all(is_valid_char)
            && is_valid_edge(text.chars().next())
            && is_valid_edge(text.chars().last())
    };
    if incoming.version >= 3
        && !(is_valid_name(&request.client_software_name) && is_valid_name(&request.client_software_version))
    {
        return Ok(ApiVersionsResponse { error_code: ErrorCode::INVALID_REQUEST, ..Default::default() });
    }
    if let Err(error_code) =
        check_cluster_and_node_id(incoming.service, request.cluster_id.as_deref(), request.node_id)
    {
        return Ok(ApiVersionsResponse { error_code, ..Default::default() });
    }
    incoming.login.set_software(&request.client_software_name, &request.client_software_version);
    let mut api_keys: Vec<_> = served().iter().map(|served| advertised_versions(served.key)).collect();
    if let Some(&(_, (api_key, version))) =
        PRIVATE_APIS.iter().find(|(client_id, _)| *client_id == &*incoming.client.name)
    {
        api_keys.push(ApiVersion { api_key, min_version: version, max_version: version });
    }
    if request.client_software_name == wire::REQUIRED_CLIENT_SOFTWARE_NAME {
        let (api_key, version) = (wire::API_KEY, wire::API_VERSION);
        api_keys.push(ApiVersion { api_key, min_version: version, max_version: version });
    }
    Ok(ApiVersionsResponse {
        api_keys,
        supported_features: supported_features(incoming),
        finalized_features_epoch: 0,
        finalized_features: finalized_features(incoming.service),
        ..Default::default()
    })
}

/// Checks that this is the broker that the client expects. A client sends both the cluster id and the node id, or neither.
fn check_cluster_and_node_id(
    service: &ConfigService,
    cluster_id: Option<&str>,
    node_id: i32,
) -> Result<(), ErrorCode> {
    match (cluster_id, node_id) {
        (None, ANY_NODE) => Ok(()),
        (None, _) | (Some(_), ANY_NODE) => Err(ErrorCode::INVALID_REQUEST),
        (Some(_), _) => {
            let own_cluster_id = service.local_shards.image.load().id().map(|id| Uuid(id).to_string());
            let is_expected = own_cluster_id.as_deref() == cluster_id && node_id == service.config.id;
            if is_expected { Ok(()) } else { Err(ErrorCode::REBOOTSTRAP_REQUIRED) }
        }
    }
}

fn supported_features<'a>(incoming: &Routed<'_, ConfigService>) -> Vec<SupportedFeatureKey<'a>> {
    let image = incoming.service.local_shards.image.load();
    let own = image.broker(incoming.service.config.id).map(|own| own.registration.format_levels());
    let (min, max) = own.unwrap_or(FormatLevel::OLDEST_SERVED..=FormatLevel::NEWEST).into_inner();
    let mut features = vec![SupportedFeatureKey {
        name: FormatLevel::FEATURE.into(),
        min_version: min.0,
        max_version: max.0,
    }];
    // Some older clients can't read a feature whose lowest level is 0.
    if incoming.version >= FEATURE_LEVEL_0_SINCE {
        features.extend(FEATURES.map(|feature| SupportedFeatureKey {
            name: feature.name.into(),
            min_version: 0,
            max_version: feature.level_max,
        }));
    }
    features
}

/// Returns the finalized level of each feature. As in Kafka, a feature at level 0 is omitted.
fn finalized_features<'a>(service: &ConfigService) -> Vec<FinalizedFeatureKey<'a>> {
    let format_level = service.local_shards.image.load().format_level();
    let levels = [
        (FormatLevel::FEATURE, format_level.0),
        (GROUP_VERSION.name, service.group_version()),
        (SHARE_VERSION.name, service.share_version()),
        (STREAMS_VERSION.name, service.finalized_streams_version()),
        (TRANSACTION_VERSION.name, service.feature_level(TRANSACTION_VERSION)),
    ];
    let features = levels.into_iter().filter(|(_, level)| *level > 0).map(|(name, level)| {
        FinalizedFeatureKey { name: name.into(), max_version_level: level, min_version_level: level }
    });
    features.collect()
}

/// A versioned Kafka feature, such as `group.version`. Its levels start at 0.
#[derive(Clone, Copy)]
pub(crate) struct Feature {
    pub(crate) name: &'static str,
    /// The highest supported level. It is also the finalized level, unless an operator lowers that.
    pub(crate) level_max: i16,
}

/// At level 1, groups may use the consumer protocol.
const GROUP_VERSION: Feature = Feature { name: "group.version", level_max: 1 };
/// Level 1 enables share groups, and level 2 their dead-letter topics.
const SHARE_VERSION: Feature = Feature { name: "share.version", level_max: 2 };
/// Level 1 enables streams groups.
const STREAMS_VERSION: Feature = Feature { name: "streams.version", level_max: 1 };
/// At level 2, the producer epoch is bumped with each transaction, and a batch adds its partition to the transaction implicitly. The broker
/// serves clients of all levels, whichever level is finalized.
const TRANSACTION_VERSION: Feature = Feature { name: "transaction.version", level_max: 2 };
/// The Kafka features that Klamm supports.
pub(crate) const FEATURES: [Feature; 4] =
    [GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION];
/// The first version whose clients accept a feature with a minimum level of 0 (KIP-1022).
const FEATURE_LEVEL_0_SINCE: i16 = 4;

impl ConfigService {
    /// Returns the finalized level of a feature.
    pub(crate) fn feature_level(&self, feature: Feature) -> i16 {
        let image = self.local_shards.image.load();
        let overrides = image.configs_of(&ConfigOwner::Features);
        overrides.get(feature.name).and_then(|level| level.parse().ok()).unwrap_or(feature.level_max)
    }

    /// The finalized level of `group.version`: 1 if groups may use the consumer protocol (KIP-848), else 0.
    pub(crate) fn group_version(&self) -> i16 {
        self.feature_level(GROUP_VERSION)
    }

    /// The finalized level of `share.version`.
    pub(crate) fn share_version(&self) -> i16 {
        self.feature_level(SHARE_VERSION)
    }

    /// The finalized level of `streams.version`.
    pub(crate) fn finalized_streams_version(&self) -> i16 {
        self.feature_level(STREAMS_VERSION)
    }
}

/// Returns the version range of an API that is advertised to clients.
pub(crate) fn advertised_versions(key: ApiKey) -> ApiVersion {
    let versions = key.advertised();
    ApiVersion { api_key: key.key(), min_version: *versions.start(), max_version: *versions.end() }
}
