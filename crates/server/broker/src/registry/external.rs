//! The rights of a caller at the registry of `registry.url`, whose subjects have the same ACLs as those of the cluster's own.

use std::{net::SocketAddr, sync::Arc};

use klamm_registry::names;

use super::topic_of;
use crate::{Broker, Operation, Principal, Resource};

/// Decides whether a caller may read at least one of these subjects.
pub type MayReadAny = Arc<dyn Fn(&[String]) -> bool + Send + Sync>;

impl Broker {
    /// The check of a caller's rights on subjects; None if the cluster has no ACLs. A denial gets an audit event.
    pub fn subject_rights(self: &Arc<Self>, principal: Principal, address: SocketAddr) -> Option<MayReadAny> {
        if !self.authorizer.has_acls() {
            return None;
        }
        let broker = Arc::clone(self);
        Some(Arc::new(move |subjects: &[String]| {
            let Some((first, others)) = subjects.split_first() else {
                // The schema may be anyone's. This right lets a user change the ACLs, so it reveals nothing more.
                return broker.authorize(&principal, address, Operation::Alter, Resource::Cluster);
            };
            let may_read = |subject: &String| {
                broker.may(&principal, address.ip(), Operation::Describe, topic_for(subject))
            };
            others.iter().any(may_read)
                || broker.authorize(&principal, address, Operation::Describe, topic_for(first))
        }))
    }
}

/// The topic whose ACLs a subject has, whichever context it is in.
fn topic_for(subject: &str) -> Resource<'_> {
    Resource::Topic(topic_of(names::split(subject).1))
}
