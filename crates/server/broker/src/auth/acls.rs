//! Converts ACLs and ACL filters from the protocol's numeric codes, and rejects invalid ones with Kafka's error messages.

use klamm_cluster::{Command, Reply, SecurityChange};
use klamm_protocol::ErrorCode;
use klamm_security::{Acl, AclDefect, AclFilter, CLUSTER, Operation, Pattern, Permission, ResourceType};

use crate::{AccessService, request::errors};

/// Kafka's code `ANY`: the filter field matches every value.
const FILTER_ANY: i8 = 1;
/// Kafka's pattern type `MATCH`: the filter matches all ACLs that apply to a resource name, including wildcard and prefixed ones.
const PATTERN_TYPE_MATCH: i8 = 2;

/// The error code and message for a rejected ACL, filter or other security change.
pub(crate) type Refusal = (ErrorCode, String);

/// Pairs an error code with its default message.
pub(crate) fn with_default_message(code: ErrorCode) -> Refusal {
    (code, code.text().to_owned())
}

/// Returns the error for an ACL request to a broker that has no ACL authorizer.
pub(crate) fn security_disabled() -> Refusal {
    (ErrorCode::SECURITY_DISABLED, "No Authorizer is configured.".to_owned())
}

fn invalid(reason: impl Into<String>) -> Refusal {
    (ErrorCode::INVALID_REQUEST, reason.into())
}

/// The unvalidated fields of an ACL or ACL filter, as a request carries them.
pub(crate) struct AclFields<'a> {
    pub(crate) resource: i8,
    pub(crate) name: Option<&'a str>,
    pub(crate) pattern: i8,
    pub(crate) principal: Option<&'a str>,
    pub(crate) host: Option<&'a str>,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
}

impl AclFields<'_> {
    /// Validates the fields and converts them into an ACL.
    pub(crate) fn acl(&self) -> Result<Acl, Refusal> {
        let name = self.name.unwrap_or_default();
        let principal = self.principal.unwrap_or_default();
        let host = self.host.unwrap_or_default();
        let resource = ResourceType::of(self.resource).ok_or_else(|| invalid("Invalid resourceType"))?;
        if resource == ResourceType::Cluster && name != CLUSTER {
            return Err(invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER}")));
        }
        if name.is_empty() {
            return Err(invalid("Invalid empty resource name"));
        }
        let pattern = Pattern::of(self.pattern).ok_or_else(|| invalid("Invalid patternType"))?;
        let operation = Operation::of(self.operation).ok_or_else(|| invalid("Invalid operation"))?;
        let permission = Permission::of(self.permission).ok_or_else(|| invalid("Invalid permissionType"))?;
        if host.is_empty() {
            return Err(invalid("Host should not be empty"));
        }
        if !principal.split_once(':').is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty()) {
            return Err(invalid(format!(
                "Could not parse principal from `{principal}` (no colon is present separating the principal type from the principal name)"
            )));
        }
        let acl = Acl {
            resource,
            pattern,
            name: name.to_owned(),
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation,
            permission,
        };
        match acl.defect() {
            Some(defect @ AclDefect::Range) => {
                Err(invalid(format!("Invalid CIDR notation '{host:.255}': {defect}")))
            }
            _ => Ok(acl),
        }
    }

    /// Validates the fields and converts them into an ACL filter.
    pub(crate) fn filter(&self) -> Result<AclFilter, Refusal> {
        fn parse_field<T>(code: i8, of: fn(i8) -> Option<T>, what: &str) -> Result<Option<T>, Refusal> {
            match code {
                FILTER_ANY => Ok(None),
                code => of(code).map(Some).ok_or_else(|| invalid(format!("Invalid {what}"))),
            }
        }
        let concerns = self.pattern == PATTERN_TYPE_MATCH;
        Ok(AclFilter {
            resource: parse_field(self.resource, ResourceType::of, "resourceType")?,
            name: self.name.map(str::to_owned),
            pattern: if concerns { None } else { parse_field(self.pattern, Pattern::of, "patternType")? },
            concerns,
            principal: self.principal.map(str::to_owned),
            host: self.host.map(str::to_owned),
            operation: parse_field(self.operation, Operation::of, "operation")?,
            permission: parse_field(self.permission, Permission::of, "permissionType")?,
        })
    }
}

impl AccessService {
    /// Submits changes of ACLs, credentials, tokens or quotas to shard 0. Returns once they are durable and in effect on this broker.
    pub(crate) async fn alter_security(&self, changes: Vec<SecurityChange>) -> Result<(), ErrorCode> {
        if changes.is_empty() {
            return Ok(());
        }
        let failed = |error| errors::shard_error_code(&error);
        let cluster = self.local_shards.cluster().map_err(failed)?;
        match cluster.submit_one(Command::AlterSecurity(changes)).await.map_err(failed)? {
            Reply::Done => {
                self.metadata.followers.await_propagation(cluster.durable()).await;
                Ok(())
            }
            _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }
}
