//! Describes and upgrades a cluster's feature levels (KIP-584), and unregisters brokers that block an upgrade.

use std::ops::RangeInclusive;

use klamm_protocol::{
    ApiVersionsRequest, DescribeClusterRequest, UnregisterBrokerRequest, UnregisterBrokerResponse,
    UpdateFeaturesRequest, UpdateFeaturesResponse, update_features::FeatureUpdateKey,
};

use crate::{Client, Error, Result, versions::API_VERSIONS_VERSION_MAX};

/// The `endpoint_type` of DescribeCluster that selects brokers.
const ENDPOINT_TYPE_BROKERS: i8 = 1;
/// The `upgrade_type` of UpdateFeatures that allows no downgrade.
const UPGRADE_TYPE_UPGRADE: i8 = 1;

/// The levels of a feature, as the brokers of a cluster report them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureLevels {
    /// The cluster's finalized level, as the controller reports it; None if it reports none.
    pub finalized: Option<i16>,
    /// The levels that the controller supports; None if it does not know the feature.
    pub controller_supports: Option<RangeInclusive<i16>>,
    /// All registered brokers, sorted by id.
    pub brokers: Vec<BrokerFeature>,
}

/// One broker's support for a feature.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerFeature {
    /// The broker's id.
    pub broker: i32,
    /// The broker's advertised address, as `host:port`.
    pub address: String,
    /// Whether the controller has fenced the broker. A fenced broker is not queried.
    pub is_fenced: bool,
    /// Whether the broker was queried and responded.
    pub has_responded: bool,
    /// The levels that the broker supports; None if it has not responded, or does not know the feature.
    pub supports: Option<RangeInclusive<i16>>,
}

/// A feature's levels in the ApiVersions response of one broker.
struct FeatureReport {
    finalized: Option<i16>,
    supports: Option<RangeInclusive<i16>>,
}

impl Client {
    /// Returns the finalized level of a feature, and the levels that each broker supports.
    pub async fn feature_levels(&self, feature: &str) -> Result<FeatureLevels> {
        let request = DescribeClusterRequest {
            endpoint_type: ENDPOINT_TYPE_BROKERS,
            include_fenced_brokers: true,
            ..Default::default()
        };
        let raw_response =
            self.controller_connection().await?.request(&request, i16::MAX, self.timeout()).await?;
        let mut brokers = Vec::new();
        {
            let response = raw_response.get()?;
            Error::check(response.error_code, response.error_message.as_deref(), || {
                "describing the cluster".to_owned()
            })?;
            brokers.extend(response.brokers.iter().map(|broker| BrokerFeature {
                broker: broker.broker_id,
                address: format!("{}:{}", broker.host, broker.port),
                is_fenced: broker.is_fenced,
                has_responded: false,
                supports: None,
            }));
        }
        brokers.sort_unstable_by_key(|broker| broker.broker);
        for broker in &mut brokers {
            // A broker that has just stopped is not fenced yet, so a failed query is not an error.
            if !broker.is_fenced
                && let Ok(report) = self.query_feature(Some(broker.broker), feature).await
            {
                (broker.has_responded, broker.supports) = (true, report.supports);
            }
        }
        let FeatureReport { finalized, supports } = self.query_feature(None, feature).await?;
        Ok(FeatureLevels { finalized, controller_supports: supports, brokers })
    }

    /// Queries a feature's levels at `broker`, or at the controller if `broker` is None.
    #[klamm_env::boxed]
    async fn query_feature(&self, broker: Option<i32>, feature: &str) -> Result<FeatureReport> {
        let connection = match broker {
            Some(id) => self.broker_connection(id).await?,
            None => self.controller_connection().await?,
        };
        let request = ApiVersionsRequest {
            client_software_name: "klamm".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let raw_response = connection.request(&request, API_VERSIONS_VERSION_MAX, self.timeout()).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, None, || "describing features".to_owned())?;
        let finalized = response.finalized_features.iter().find(|one| one.name == feature);
        let supported = response.supported_features.iter().find(|one| one.name == feature);
        Ok(FeatureReport {
            finalized: finalized.map(|one| one.max_version_level),
            supports: supported.map(|one| one.min_version..=one.max_version),
        })
    }

    /// Raises the level of a feature. With `validate_only`, the controller only checks that it could.
    pub async fn upgrade_feature(&self, feature: &str, level: i16, validate_only: bool) -> Result<()> {
        let update = FeatureUpdateKey {
            feature: feature.to_owned().into(),
            max_version_level: level,
            allow_downgrade: false,
            upgrade_type: UPGRADE_TYPE_UPGRADE,
        };
        let request =
            UpdateFeaturesRequest { feature_updates: vec![update], validate_only, ..Default::default() };
        let code = |response: &UpdateFeaturesResponse<'_>| response.error_code;
        let raw_response = self.send_to_controller(&request, code).await?;
        let response = raw_response.get()?;
        let what = || format!("can't raise {feature} to {level}");
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        for result in &response.results {
            Error::check(result.error_code, result.error_message.as_deref(), what)?;
        }
        Ok(())
    }

    /// Unregisters a broker that has stopped and will not return.
    pub async fn unregister_broker(&self, id: i32) -> Result<()> {
        let request = UnregisterBrokerRequest { broker_id: id };
        let code = |response: &UnregisterBrokerResponse<'_>| response.error_code;
        let raw_response = self.send_to_controller(&request, code).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || {
            format!("can't unregister broker {id}")
        })
    }
}
