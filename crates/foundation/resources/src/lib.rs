//! The parts of resources that the operator and `klamm apply` share, and the plans that bring a cluster to a resource's spec. No I/O.

#![allow(
    missing_docs,
    reason = "doc comments become descriptions in the CRDs, so only fields that need one have one"
)]

pub mod access;
pub mod principal;
pub mod topic;
