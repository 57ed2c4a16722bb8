//! Configurations of topics, brokers and groups.

use std::sync::Arc;

use klamm_protocol::{
    DescribeConfigsRequest, ErrorCode, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    describe_configs::DescribeConfigsResource,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};

use crate::{Client, Error, Result, connection::Connection};

const CONFIG_OPERATION_SET: i8 = 0;
const CONFIG_OPERATION_DELETE: i8 = 1;
const RESOURCE_TYPE_BROKER_LOGGER: i8 = 8;
/// Brokers list this key only for topics that set it, but report it as a default, so that Kafka's tools leave it alone.
const REPLICATION_FACTOR_KEY: &str = "klamm.replication.factor";

/// The resource that a configuration belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigOwner {
    /// A topic, by name.
    Topic(String),
    /// The cluster-wide defaults of all brokers.
    Brokers,
    /// A broker, by id. Its values override the cluster-wide defaults.
    Broker(i32),
    /// The log levels of a broker, by broker id. Each key is the name of a logger.
    Logs(i32),
    /// A client metrics subscription (KIP-714), by name.
    ClientMetrics(String),
}

/// A change to one configuration key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets a key to a value.
    Set(String, String),
    /// Removes a key's value, so that the key falls back to its default.
    Delete(String),
}

/// A configuration key with its current value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The key's name.
    pub name: String,
    /// The key's value; `None` if the broker does not return one, as for a secret.
    pub value: Option<String>,
    /// Whether the value is set on this resource itself, as opposed to being inherited or a default.
    pub own: bool,
}

/// A configuration resource, as Kafka's protocol addresses it.
struct ConfigResource {
    /// Kafka's resource type code.
    kind: i8,
    name: String,
    /// The `config_source` code of the values that are set on this resource itself.
    own_source: i8,
    /// The broker that must be queried, if the configuration belongs to a single broker.
    broker: Option<i32>,
    /// The resource's description in error messages.
    description: String,
}

impl ConfigResource {
    fn of(owner: &ConfigOwner) -> Self {
        let (kind, name, own_source, broker, description) = match owner {
            ConfigOwner::Topic(name) => (2, name.clone(), 1, None, format!("topic {name}")),
            ConfigOwner::Brokers => (4, String::new(), 3, None, "all brokers".to_owned()),
            ConfigOwner::Broker(id) => (4, id.to_string(), 2, Some(*id), format!("broker {id}")),
            ConfigOwner::Logs(id) => {
                (RESOURCE_TYPE_BROKER_LOGGER, id.to_string(), 6, Some(*id), format!("the log of broker {id}"))
            }
            ConfigOwner::ClientMetrics(name) => (16, name.clone(), 7, None, format!("client metrics {name}")),
        };
        Self { kind, name, own_source, broker, description }
    }

    /// Returns the resource of a group. Groups are not a variant of [`ConfigOwner`], because users' programs match that enum exhaustively.
    fn group(name: &str) -> Self {
        Self {
            kind: 32,
            name: name.to_owned(),
            own_source: 8,
            broker: None,
            description: format!("group {name}"),
        }
    }
}

impl Client {
    /// Connects to a broker whose id the user supplied. An unknown id fails with BROKER_ID_NOT_REGISTERED, which is not retriable.
    async fn registered_broker_connection(&self, id: i32) -> Result<Arc<Connection>> {
        self.broker_connection(id).await.map_err(|error| match error {
            Error::Refused { what, code: ErrorCode::LEADER_NOT_AVAILABLE, message } => {
                Error::Refused { what, code: ErrorCode::BROKER_ID_NOT_REGISTERED, message }
            }
            error => error,
        })
    }

    /// Returns a resource's configuration, including defaults, sorted by name.
    pub async fn configs(&self, owner: &ConfigOwner) -> Result<Vec<ConfigEntry>> {
        self.describe_resource_configs(&ConfigResource::of(owner)).await
    }

    /// Returns a group's configuration, including defaults, sorted by name. The group need not exist.
    pub async fn group_configs(&self, group: &str) -> Result<Vec<ConfigEntry>> {
        self.describe_resource_configs(&ConfigResource::group(group)).await
    }

    #[klamm_env::boxed]
    async fn describe_resource_configs(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>> {
        let requested = DescribeConfigsResource {
            resource_type: resource.kind,
            resource_name: resource.name.clone().into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![requested], ..Default::default() };
        let raw_response = match resource.broker {
            Some(id) => {
                self.registered_broker_connection(id)
                    .await?
                    .request(&request, i16::MAX, self.timeout())
                    .await?
            }
            None => self.send_to_any(&request).await?,
        };
        let mut entries = Vec::new();
        for result in raw_response.get()?.results {
            let what = || format!("describing the configuration of {}", resource.description);
            Error::check(result.error_code, result.error_message.as_deref(), what)?;
            entries.extend(result.configs.into_iter().map(|config| ConfigEntry {
                own: config.config_source == resource.own_source || config.name == REPLICATION_FACTOR_KEY,
                name: config.name.into_owned(),
                value: config.value.map(|value| value.into_owned()),
            }));
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    /// Changes a configuration.
    pub async fn alter_configs(&self, owner: &ConfigOwner, changes: &[ConfigChange]) -> Result<()> {
        self.alter_resource_configs(&ConfigResource::of(owner), changes).await
    }

    /// Changes a group's configuration, such as `share.auto.offset.reset`. The group need not exist.
    pub async fn alter_group_configs(&self, group: &str, changes: &[ConfigChange]) -> Result<()> {
        self.alter_resource_configs(&ConfigResource::group(group), changes).await
    }

    #[klamm_env::boxed]
    async fn alter_resource_configs(
        &self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
    ) -> Result<()> {
        let change = |change: &ConfigChange| {
            let (name, config_operation, value) = match change {
                ConfigChange::Set(name, value) => (name, CONFIG_OPERATION_SET, Some(value.clone().into())),
                ConfigChange::Delete(name) => (name, CONFIG_OPERATION_DELETE, None),
            };
            AlterableConfig { name: name.clone().into(), config_operation, value }
        };
        let configs = changes.iter().map(change).collect();
        let altered = AlterConfigsResource {
            resource_type: resource.kind,
            resource_name: resource.name.clone().into(),
            configs,
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![altered], validate_only: false };
        let first_error = |response: &IncrementalAlterConfigsResponse<'_>| {
            response.responses.first().map_or(ErrorCode::NONE, |owner| owner.error_code)
        };
        let raw_response = match resource.broker {
            // Log levels are local to each broker, so this request does not go to the controller.
            Some(id) if resource.kind == RESOURCE_TYPE_BROKER_LOGGER => {
                self.registered_broker_connection(id)
                    .await?
                    .request(&request, i16::MAX, self.timeout())
                    .await?
            }
            _ => self.send_to_controller(&request, first_error).await?,
        };
        for result in raw_response.get()?.responses {
            let what = || format!("can't configure {}", resource.description);
            Error::check(result.error_code, result.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}
