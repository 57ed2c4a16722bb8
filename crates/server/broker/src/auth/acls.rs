//! Access control lists in the protocol: numbers to words, and what Kafka says of those that are none.

use klamm_cluster::{Command, Reply, SecurityChange};
use klamm_protocol::ErrorCode;
use klamm_security::{
    Acl, AclFilter, CLUSTER, Credential, Mechanism, Operation, Pattern, Permission, ResourceType,
};

use crate::{Broker, request::errors};

/// Matches everything.
const ANY: i8 = 1;
/// Matches rules that concern a name.
const MATCH: i8 = 2;

/// Why a rule or a filter is refused.
pub(crate) type Refusal = (ErrorCode, String);

/// A refusal in the words of its code.
pub(crate) fn coded(code: ErrorCode) -> Refusal {
    (code, code.text().to_owned())
}

/// What clients can't change without access control lists.
pub(crate) fn disabled() -> Refusal {
    (ErrorCode::SECURITY_DISABLED, "No Authorizer is configured.".to_owned())
}

fn invalid(why: impl Into<String>) -> Refusal {
    (ErrorCode::INVALID_REQUEST, why.into())
}

/// The parts of a rule as they come.
pub(crate) struct Told<'a> {
    pub(crate) resource: i8,
    pub(crate) name: Option<&'a str>,
    pub(crate) pattern: i8,
    pub(crate) principal: Option<&'a str>,
    pub(crate) host: Option<&'a str>,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
}

impl Told<'_> {
    /// The rule.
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
        Ok(Acl {
            resource,
            pattern,
            name: name.to_owned(),
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation,
            permission,
        })
    }

    /// The filter.
    pub(crate) fn filter(&self) -> Result<AclFilter, Refusal> {
        fn some<T>(code: i8, of: fn(i8) -> Option<T>, what: &str) -> Result<Option<T>, Refusal> {
            match code {
                ANY => Ok(None),
                code => of(code).map(Some).ok_or_else(|| invalid(format!("Invalid {what}"))),
            }
        }
        let concerns = self.pattern == MATCH;
        Ok(AclFilter {
            resource: some(self.resource, ResourceType::of, "resourceType")?,
            name: self.name.map(str::to_owned),
            pattern: if concerns { None } else { some(self.pattern, Pattern::of, "patternType")? },
            concerns,
            principal: self.principal.map(str::to_owned),
            host: self.host.map(str::to_owned),
            operation: some(self.operation, Operation::of, "operation")?,
            permission: some(self.permission, Permission::of, "permissionType")?,
        })
    }
}

impl Broker {
    /// Changes what users may do, or how they log in. Returns when it is durable, and this broker goes by it.
    pub(crate) async fn secure(&self, changes: Vec<SecurityChange>) -> Result<(), ErrorCode> {
        if changes.is_empty() {
            return Ok(());
        }
        let asked = async { self.local_shards.cluster()?.ask(Command::AlterSecurity(changes)).await };
        match asked.await.map_err(|error| errors::of_shard(&error))? {
            Reply::Done => Ok(()),
            _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }

    /// Makes these users, by name and password, if there is none, so that somebody can make the others. Only the controller does so.
    #[klamm_env::boxed]
    pub async fn add_first_users(&self, users: &[(String, String)]) {
        if users.is_empty() {
            return;
        }
        let Ok(cluster) = self.local_shards.cluster() else { return };
        let new = |(user, password): &(String, String), mechanism| {
            let salt = self.env.entropy.bytes16().to_vec();
            let credential = Credential::from_password(mechanism, password, salt);
            SecurityChange::SetCredential { user: user.clone(), mechanism, credential }
        };
        let changes =
            users.iter().flat_map(|user| Mechanism::ALL.map(|mechanism| new(user, mechanism))).collect();
        // Whoever is the controller next does the same.
        let _ = cluster.ask(Command::AddFirstUser(changes)).await;
    }
}
