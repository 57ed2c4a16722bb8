//! The messages of the brokers' private APIs, and their clients.

pub mod access;
pub mod backup;
pub mod iceberg;
pub mod mirror;
