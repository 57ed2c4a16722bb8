//! A caller's permissions for the external registry at `registry.url`. Its subjects have the same ACLs as those of the built-in registry.

use std::{net::SocketAddr, sync::Arc};

use klamm_registry::names;

use super::acl_topic_of_subject;
use crate::{Broker, Operation, Principal, Resource};

impl Broker {
    /// Returns a check of whether a caller may read at least one of the given subjects, or None if the cluster has no ACLs. The check
    /// audits denials.
    pub fn subject_read_check(
        self: &Arc<Self>,
        principal: Principal,
        address: SocketAddr,
    ) -> Option<impl Fn(&[String]) -> bool + Send + Sync + use<>> {
        if !self.authorizer.has_acls() {
            return None;
        }
        let broker = Arc::clone(self);
        Some(move |subjects: &[String]| {
            let Some((first, others)) = subjects.split_first() else {
                // A schema without subjects may belong to anyone. Alter on the cluster lets a user change the ACLs anyway, so it reveals
                // nothing more.
                return broker.authorize(&principal, address, Operation::Alter, Resource::Cluster);
            };
            let may_read = |subject: &String| {
                broker.may(&principal, address.ip(), Operation::Describe, acl_resource_of_subject(subject))
            };
            others.iter().any(may_read)
                || broker.authorize(&principal, address, Operation::Describe, acl_resource_of_subject(first))
        })
    }
}

/// Returns the topic whose ACLs apply to a subject, regardless of the subject's context.
fn acl_resource_of_subject(subject: &str) -> Resource<'_> {
    Resource::Topic(acl_topic_of_subject(names::split(subject).1))
}
