//! Tests of the REST API's routes against an in-memory registry.

mod compatibility;
mod contexts;
mod contracts;
mod deletion;
mod host;
mod identity;
mod lookups;
mod modes;
mod persistence;
mod races;
mod references;
mod requests;
mod resolved;
mod rights;
mod subjects;
