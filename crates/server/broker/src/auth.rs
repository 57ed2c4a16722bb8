//! Authentication and authorization of clients.

pub(crate) mod access_api;
pub(crate) mod access_check;
pub(crate) mod acls;
pub(crate) mod authentication;
pub(crate) mod authorizer;
mod connection_list;
pub(crate) mod delegation_tokens;
mod initial_users;
pub(crate) mod owner;
pub(crate) mod plain_users;
pub(crate) mod principal;
pub(crate) mod reserved_names;
pub(crate) mod revocation;
pub(crate) mod roles;
pub(crate) mod sasl;
pub(crate) mod service;
pub(crate) mod sessions;
mod teams;
