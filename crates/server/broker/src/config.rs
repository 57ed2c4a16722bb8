//! Configurations of topics, brokers and groups: parsing, describing and altering them.

pub(crate) mod alter;
pub(crate) mod broker_configs;
pub(crate) mod dead_letter_owner;
pub(crate) mod dynamic;
pub(crate) mod entries;
pub(crate) mod export_owner;
pub(crate) mod group_configs;
pub(crate) mod group_keys;
pub(crate) mod log_config;
pub(crate) mod schema_rule;
pub(crate) mod service;
pub(crate) mod share_settings;
pub(crate) mod streams_settings;
pub(crate) mod topic_configs;
