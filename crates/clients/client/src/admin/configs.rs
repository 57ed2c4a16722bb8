//! Configurations of topics, brokers and groups.

use std::sync::Arc;

use klamm_protocol::{
    DescribeConfigsRequest, ErrorCode, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    describe_configs::DescribeConfigsResource,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};

use crate::{Client, Error, Result, connection::Connection};

const SET: i8 = 0;
const DELETE: i8 = 1;
const BROKER_LOGGER: i8 = 8;

/// What has a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigOwner {
    /// A topic, by name.
    Topic(String),
    /// All brokers.
    Brokers,
    /// A broker, by id. What it says is stronger than what is said of all.
    Broker(i32),
    /// How much a broker logs: levels by the name of what logs.
    Logs(i32),
    /// A subscription to metrics that clients push (KIP-714), by name.
    ClientMetrics(String),
}

/// A change of a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// A key gets a value.
    Set(String, String),
    /// A key falls back to its default.
    Delete(String),
}

/// A key of a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// Its name.
    pub name: String,
    /// Its value; `None` when it is not shown.
    pub value: Option<String>,
    /// Whether somebody set it for this owner.
    pub own: bool,
}

/// What has a configuration, in the terms of Kafka's protocol.
struct Resource {
    /// Kafka's number for its type.
    kind: i8,
    name: String,
    /// The source of the values that it has of its own.
    own_source: i8,
    /// The only broker that knows.
    broker: Option<i32>,
    /// What it is called in errors.
    what: String,
}

impl Resource {
    fn of(owner: &ConfigOwner) -> Self {
        let (kind, name, own_source, broker, what) = match owner {
            ConfigOwner::Topic(name) => (2, name.clone(), 1, None, format!("topic {name}")),
            ConfigOwner::Brokers => (4, String::new(), 3, None, "all brokers".to_owned()),
            ConfigOwner::Broker(id) => (4, id.to_string(), 2, Some(*id), format!("broker {id}")),
            ConfigOwner::Logs(id) => {
                (BROKER_LOGGER, id.to_string(), 6, Some(*id), format!("the log of broker {id}"))
            }
            ConfigOwner::ClientMetrics(name) => (16, name.clone(), 7, None, format!("client metrics {name}")),
        };
        Self { kind, name, own_source, broker, what }
    }

    /// It is no [`ConfigOwner`], because programs match that exhaustively.
    fn group(name: &str) -> Self {
        Self { kind: 32, name: name.to_owned(), own_source: 8, broker: None, what: format!("group {name}") }
    }
}

impl Client {
    /// A connection to a broker that somebody named: it may be none.
    async fn registered(&self, id: i32) -> Result<Arc<Connection>> {
        self.node(id).await.map_err(|error| match error {
            Error::Refused { what, code: ErrorCode::LEADER_NOT_AVAILABLE, message } => {
                Error::Refused { what, code: ErrorCode::BROKER_ID_NOT_REGISTERED, message }
            }
            error => error,
        })
    }

    /// A configuration, defaults too, by name.
    pub async fn configs(&self, of: &ConfigOwner) -> Result<Vec<ConfigEntry>> {
        self.describe_resource(&Resource::of(of)).await
    }

    /// A group's configuration, defaults too, by name. The group need not exist.
    pub async fn group_configs(&self, group: &str) -> Result<Vec<ConfigEntry>> {
        self.describe_resource(&Resource::group(group)).await
    }

    #[klamm_env::boxed]
    async fn describe_resource(&self, of: &Resource) -> Result<Vec<ConfigEntry>> {
        let resource = DescribeConfigsResource {
            resource_type: of.kind,
            resource_name: of.name.clone().into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let answer = match of.broker {
            Some(id) => self.registered(id).await?.ask(&request, i16::MAX, self.timeout()).await?,
            None => self.ask_any(&request).await?,
        };
        let mut all = Vec::new();
        for told in answer.get()?.results {
            let what = || format!("asking for the configuration of {}", of.what);
            Error::check(told.error_code, told.error_message.as_deref(), what)?;
            all.extend(told.configs.into_iter().map(|config| ConfigEntry {
                name: config.name.into_owned(),
                value: config.value.map(|value| value.into_owned()),
                own: config.config_source == of.own_source,
            }));
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Changes a configuration.
    pub async fn alter_configs(&self, of: &ConfigOwner, changes: &[ConfigChange]) -> Result<()> {
        self.alter_resource(&Resource::of(of), changes).await
    }

    /// Changes a group's configuration, such as `share.auto.offset.reset`. The group need not exist.
    pub async fn alter_group_configs(&self, group: &str, changes: &[ConfigChange]) -> Result<()> {
        self.alter_resource(&Resource::group(group), changes).await
    }

    #[klamm_env::boxed]
    async fn alter_resource(&self, of: &Resource, changes: &[ConfigChange]) -> Result<()> {
        let change = |change: &ConfigChange| {
            let (name, config_operation, value) = match change {
                ConfigChange::Set(name, value) => (name, SET, Some(value.clone().into())),
                ConfigChange::Delete(name) => (name, DELETE, None),
            };
            AlterableConfig { name: name.clone().into(), config_operation, value }
        };
        let configs = changes.iter().map(change).collect();
        let resource =
            AlterConfigsResource { resource_type: of.kind, resource_name: of.name.clone().into(), configs };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let first = |told: &IncrementalAlterConfigsResponse<'_>| {
            told.responses.first().map_or(ErrorCode::NONE, |owner| owner.error_code)
        };
        let answer = match of.broker {
            // Kept by that broker alone.
            Some(id) if of.kind == BROKER_LOGGER => {
                self.registered(id).await?.ask(&request, i16::MAX, self.timeout()).await?
            }
            _ => self.ask_controller(&request, first).await?,
        };
        for told in answer.get()?.responses {
            let what = || format!("can't configure {}", of.what);
            Error::check(told.error_code, told.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}
