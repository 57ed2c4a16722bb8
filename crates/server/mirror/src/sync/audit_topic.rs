//! Recognizes a source whose audit topic has the name of this cluster's. Each cluster keeps its own trail.

use klamm_client::{Client, Error};
use klamm_protocol::{DescribeConfigsRequest, describe_configs::DescribeConfigsResource};

const RESOURCE_TYPE_BROKER: i8 = 4;
const AUDIT_TOPIC_KEY: &str = "audit.topic";

/// Returns whether the source says that `name` is its audit topic.
pub(crate) async fn is_audit_topic(source: &Client, name: &str) -> Result<bool, Error> {
    let broker = source.known().controller;
    let resource = DescribeConfigsResource {
        resource_type: RESOURCE_TYPE_BROKER,
        resource_name: broker.to_string().into(),
        configuration_keys: Some(vec![AUDIT_TOPIC_KEY.into()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = source.call(Some(broker), &request, i16::MAX).await?;
    let response = answer.get()?;
    let mut configs = response.results.iter().flat_map(|result| &result.configs);
    Ok(configs.any(|config| &*config.name == AUDIT_TOPIC_KEY && config.value.as_deref() == Some(name)))
}
