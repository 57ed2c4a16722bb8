//! The routes, over a registry in memory.

mod compatibility;
mod contexts;
mod deletion;
mod host;
mod identity;
mod modes;
mod persistence;
mod races;
mod references;
mod requests;
mod rights;
mod subjects;
