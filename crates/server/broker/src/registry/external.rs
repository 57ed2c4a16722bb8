//! The external registry at `registry.url`, and a caller's permissions for it. Its subjects have the same ACLs as those of
//! the built-in registry.

use std::{net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use klamm_registry::names;
use klamm_schema::{Schema, SchemaId};

use super::acl_topic_of_subject;
use crate::{Operation, Principal, RegistryService, Resource};

/// Returns whether a caller may read at least one of the given subjects.
pub type SubjectReadCheck = Box<dyn Fn(&[String]) -> bool + Send + Sync>;

/// A schema registry that record filters use in place of the cluster's own.
#[async_trait]
pub trait ExternalRegistry: Send + Sync {
    /// Returns a view of the registry that has only the schemas that `may_read` allows.
    fn restricted_to(&self, may_read: SubjectReadCheck) -> Arc<dyn ExternalRegistry>;

    /// Returns the schema that a record names. A numeric id is looked up in the context of `subject`.
    async fn schema(&self, subject: &str, id: SchemaId) -> Result<Arc<Schema>, SchemaLookupError>;
}

/// The reason why a filter does not get a record's schema.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum SchemaLookupError {
    /// The schema does not exist, or can't be parsed.
    #[error("{0}")]
    Unusable(String),
    /// The caller may not read the schema, or one that it references.
    #[error("the client may not read the schema")]
    Denied,
    /// The registry gave no answer about the schema. A retry may help.
    #[error("{0}")]
    Unavailable(String),
}

impl RegistryService {
    /// Returns a check of whether a caller may read at least one of the given subjects, or None if the cluster has no ACLs. The check
    /// audits denials.
    pub fn subject_read_check(
        self: &Arc<Self>,
        principal: Principal,
        address: SocketAddr,
    ) -> Option<impl Fn(&[String]) -> bool + Send + Sync + use<>> {
        if !self.access.authorizer.has_acls() {
            return None;
        }
        let service = Arc::clone(self);
        Some(move |subjects: &[String]| {
            let Some((first, others)) = subjects.split_first() else {
                // A schema without subjects may belong to anyone. Alter on the cluster lets a user change the ACLs anyway, so it reveals
                // nothing more.
                return service.access.authorize(&principal, address, Operation::Alter, Resource::Cluster);
            };
            let may_read = |subject: &String| {
                service.access.may(
                    &principal,
                    address.ip(),
                    Operation::Describe,
                    acl_resource_of_subject(subject),
                )
            };
            others.iter().any(may_read)
                || service.access.authorize(
                    &principal,
                    address,
                    Operation::Describe,
                    acl_resource_of_subject(first),
                )
        })
    }

    /// Returns whether everybody who may both write and read a topic may read one of a schema's subjects. Otherwise such a user could name
    /// the schema in a record, and read it in the topic's table. A denial is audited.
    pub fn may_appear_in_table(&self, topic: &str, subjects: &[String]) -> bool {
        let (access, topic) = (&self.access, Resource::Topic(topic));
        let required = Vec::from_iter(
            subjects.iter().map(|subject| (Operation::Describe, acl_resource_of_subject(subject))),
        );
        let (operation, resource) =
            required.first().copied().unwrap_or((Operation::Alter, Resource::Cluster));
        access.distinct_callers().iter().all(|(principal, from)| {
            let may = |operation, resource| access.may(principal, *from, operation, resource);
            !(may(Operation::Write, topic) && may(Operation::Read, topic))
                || required.iter().any(|(operation, resource)| may(*operation, *resource))
                || access.authorize(principal, (*from, 0).into(), operation, resource)
        })
    }
}

/// Returns the topic whose ACLs apply to a subject, regardless of the subject's context.
pub(crate) fn acl_resource_of_subject(subject: &str) -> Resource<'_> {
    Resource::Topic(acl_topic_of_subject(names::split(subject).1))
}
