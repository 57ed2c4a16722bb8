//! `/api/v1/configs/details`: the brokers' configuration with each key's description, default and origin.
//!
//! Contract: values come from DescribeConfigs, with the caller's permissions. Descriptions and defaults are those of this broker's release.
//! Kafka's keys that have no effect are listed only if they are set.

use std::collections::BTreeMap;

use axum::Json;
use klamm_client::{ConfigEntry, ConfigOwner};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Query, configs::BrokerQuery};
use crate::{caller::Caller, problem::Problem};

/// A key of the brokers' configuration.
#[derive(Serialize, ToSchema)]
pub(super) struct BrokerSetting {
    /// The key's name.
    name: String,
    /// The key's value. Null if it has none, is a secret, or is not set for all brokers.
    value: Option<String>,
    /// `broker` or `cluster` if a client set the key for this broker or for all; null if it has its value from startup.
    set_for: Option<&'static str>,
    /// The key's default value.
    default: Option<String>,
    /// Whether the key can change while the broker runs.
    dynamic: bool,
    /// Whether the value is a secret.
    sensitive: bool,
    /// The key's documentation.
    description: Option<&'static str>,
    /// False for a key of Kafka that is accepted, but changes nothing.
    has_effect: bool,
}

/// Describe each key of a broker's configuration, or those that can be set for all running brokers
#[utoipa::path(get, path = "/api/v1/configs/details", tag = "cluster", params(BrokerQuery),
    responses((status = 200, body = Vec<BrokerSetting>), Problem))]
pub(super) async fn list_settings(
    caller: Caller,
    Query(query): Query<BrokerQuery>,
) -> Result<Json<Vec<BrokerSetting>>, Problem> {
    let (client, tunables) = (caller.client(), caller.app.broker.configs.tunables());
    let settings: BTreeMap<_, _> = tunables.settings.iter().map(|setting| (setting.name, setting)).collect();
    let for_all = client.configs(&ConfigOwner::Brokers).await?;
    let for_all: BTreeMap<_, _> = for_all.into_iter().map(|entry| (entry.name, entry.value)).collect();
    let entries = match query.broker {
        Some(id) => client.configs(&ConfigOwner::Broker(id)).await?,
        None => {
            let dynamic = settings.values().filter(|setting| setting.is_dynamic);
            let mut all: BTreeMap<_, _> = dynamic.map(|setting| (setting.name.to_owned(), None)).collect();
            all.extend(for_all.clone());
            all.into_iter().map(|(name, value)| ConfigEntry { name, value, own: false }).collect()
        }
    };
    let is_listed = |entry: &ConfigEntry| {
        let setting = settings.get(entry.name.as_str());
        let has_effect = setting.is_none_or(|setting| setting.has_effect);
        has_effect
            || setting.is_some_and(|setting| !setting.values.is_empty())
            || entry.own
            || for_all.contains_key(&entry.name)
    };
    let describe = |ConfigEntry { name, value, own }| {
        let setting = settings.get(name.as_str());
        BrokerSetting {
            value,
            set_for: if own { Some("broker") } else { for_all.contains_key(&name).then_some("cluster") },
            default: setting.filter(|setting| !setting.sensitive).and_then(|setting| setting.default.clone()),
            dynamic: setting.is_some_and(|setting| setting.is_dynamic),
            sensitive: setting.is_some_and(|setting| setting.sensitive),
            description: setting.map(|setting| setting.doc),
            has_effect: setting.is_none_or(|setting| setting.has_effect),
            name,
        }
    };
    Ok(Json(entries.into_iter().filter(is_listed).map(describe).collect()))
}
