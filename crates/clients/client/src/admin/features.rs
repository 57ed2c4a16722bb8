//! The levels of a cluster's features (KIP-584), and the registrations that hold them back.

use std::ops::RangeInclusive;

use klamm_protocol::{
    ApiVersionsRequest, DescribeClusterRequest, UnregisterBrokerRequest, UnregisterBrokerResponse,
    UpdateFeaturesRequest, UpdateFeaturesResponse, update_features::FeatureUpdateKey,
};

use crate::{Client, Error, Result, versions::API_VERSIONS};

/// DescribeCluster's endpoint type of brokers.
const BROKERS: i8 = 1;
/// UpdateFeatures' upgrade type that lowers nothing.
const UPGRADE: i8 = 1;

/// A feature, as the brokers of a cluster report it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureLevels {
    /// The cluster's level, as the controller reports it; None if it reports none.
    pub finalized: Option<i16>,
    /// The levels that the controller supports; None if it does not know the feature.
    pub controller_supports: Option<RangeInclusive<i16>>,
    /// All registered brokers, by id.
    pub brokers: Vec<BrokerFeature>,
}

/// What a broker supports of a feature.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerFeature {
    /// Its id.
    pub broker: i32,
    /// Where clients reach it, `host:port`.
    pub address: String,
    /// Whether the controller has fenced it. A fenced broker is not asked.
    pub is_fenced: bool,
    /// Whether it was asked, and has responded.
    pub has_responded: bool,
    /// Its levels; None if it has not responded, or does not know the feature.
    pub supports: Option<RangeInclusive<i16>>,
}

/// What one broker reports of a feature.
struct Report {
    finalized: Option<i16>,
    supports: Option<RangeInclusive<i16>>,
}

impl Client {
    /// The level of a feature, and the levels that each broker supports.
    pub async fn feature_levels(&self, feature: &str) -> Result<FeatureLevels> {
        let request = DescribeClusterRequest {
            endpoint_type: BROKERS,
            include_fenced_brokers: true,
            ..Default::default()
        };
        let answer = self.controller().await?.ask(&request, i16::MAX, self.timeout()).await?;
        let mut brokers = Vec::new();
        {
            let told = answer.get()?;
            Error::check(told.error_code, told.error_message.as_deref(), || {
                "describing the cluster".to_owned()
            })?;
            brokers.extend(told.brokers.iter().map(|broker| BrokerFeature {
                broker: broker.broker_id,
                address: format!("{}:{}", broker.host, broker.port),
                is_fenced: broker.is_fenced,
                has_responded: false,
                supports: None,
            }));
        }
        brokers.sort_unstable_by_key(|broker| broker.broker);
        for broker in &mut brokers {
            // One that has just ended is not fenced yet.
            if !broker.is_fenced
                && let Ok(report) = self.report(Some(broker.broker), feature).await
            {
                (broker.has_responded, broker.supports) = (true, report.supports);
            }
        }
        let Report { finalized, supports } = self.report(None, feature).await?;
        Ok(FeatureLevels { finalized, controller_supports: supports, brokers })
    }

    /// Asks a broker, or else the controller.
    #[klamm_env::boxed]
    async fn report(&self, broker: Option<i32>, feature: &str) -> Result<Report> {
        let connection = match broker {
            Some(id) => self.node(id).await?,
            None => self.controller().await?,
        };
        let request = ApiVersionsRequest {
            client_software_name: "klamm".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let answer = connection.ask(&request, API_VERSIONS, self.timeout()).await?;
        let told = answer.get()?;
        Error::check(told.error_code, None, || "asking for features".to_owned())?;
        let finalized = told.finalized_features.iter().find(|one| one.name == feature);
        let supported = told.supported_features.iter().find(|one| one.name == feature);
        Ok(Report {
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
            upgrade_type: UPGRADE,
        };
        let request =
            UpdateFeaturesRequest { feature_updates: vec![update], validate_only, ..Default::default() };
        let code = |told: &UpdateFeaturesResponse<'_>| told.error_code;
        let answer = self.ask_controller(&request, code).await?;
        let told = answer.get()?;
        let what = || format!("can't raise {feature} to {level}");
        Error::check(told.error_code, told.error_message.as_deref(), what)?;
        for result in &told.results {
            Error::check(result.error_code, result.error_message.as_deref(), what)?;
        }
        Ok(())
    }

    /// Has the cluster forget a broker that has ended and will not return.
    pub async fn unregister_broker(&self, id: i32) -> Result<()> {
        let request = UnregisterBrokerRequest { broker_id: id };
        let code = |told: &UnregisterBrokerResponse<'_>| told.error_code;
        let answer = self.ask_controller(&request, code).await?;
        let told = answer.get()?;
        Error::check(told.error_code, told.error_message.as_deref(), || {
            format!("can't unregister broker {id}")
        })
    }
}
