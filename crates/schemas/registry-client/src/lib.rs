//! A client of schema registries with Confluent's API: that of a Klamm cluster, by the Kafka listener, or any other, by its URL.
//!
//! Code map: [`Api`] has the routes, and [`RegistryClient`] adds parsed schemas and their cache. [`Decoder`] and [`Encoders`] turn records
//! into JSON and back. [`Import`] copies one registry into another.
//!
//! Contract: no error and no `Debug` shows a URL's user or password. Each request has a time limit, and each response a size limit.

mod api;
mod cache;
mod client;
mod decoder;
mod encoder;
mod error;
mod http;
mod import;
mod references;
mod rights;
mod subject;
mod transport;
mod wire;

pub use api::{Api, Setting};
pub use client::{RegistryClient, Version};
pub use decoder::{Decoded, Decoder};
pub use encoder::{EncodeError, Encoders, SchemaChoice};
pub use error::Error;
pub use http::{UrlError, check_url};
pub use import::{Import, Report};
pub use rights::MayReadAny;
pub use wire::{Definition, Reference, Registered, SubjectVersion};
