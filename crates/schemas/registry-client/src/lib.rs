//! A client for schema registries that implement Confluent's API. It reaches a Klamm cluster's registry through the Kafka listener, and any
//! other registry by its URL.
//!
//! Code map: [`Api`] calls the REST routes, and [`RegistryClient`] adds schema parsing and a cache. [`Decoder`] and [`Encoders`] convert
//! records to JSON and back. [`Importer`] copies one registry into another, and a [`Portable`] one schema.
//!
//! Contract: errors and `Debug` output never show a URL's user or password. Each request has a time limit, and each response a size limit.

mod api;
mod cache;
mod client;
mod decoder;
mod encoder;
mod error;
mod http;
mod import;
mod pacer;
mod references;
mod rights;
mod subject;
mod transfer;
mod transport;
mod wire;

pub use api::{Api, Setting};
pub use client::{RegistryClient, Version};
pub use decoder::{Decoded, Decoder};
pub use encoder::{EncodeError, Encoders, SchemaChoice};
pub use error::Error;
pub use http::{UrlError, check_url};
pub use import::{Import, ImportProgress, ImportScope, Importer, Report};
pub use transfer::{Portable, subject_beside};
pub use wire::{Definition, Reference, Registered, SubjectVersion};
