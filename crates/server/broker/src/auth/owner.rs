//! The user on whose behalf the broker continues work: an export, dead letters, a view or a mirror (`docs/adr/0089`).
//!
//! The work stores its owner as text, and checks the owner's current rights before each step. Work stores none if it was started without
//! ACLs, or at a format level that can't store one. It then has the rights of a client that has not logged in.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use crate::{AccessService, Operation, Principal, Resource, request::context::Incoming};

/// A user as it was when it started some work: its name, its groups and its address.
#[derive(Debug, Clone)]
pub struct Owner {
    principal: Principal,
    address: IpAddr,
    /// The time of the user's last revocation before the work began. A later revocation stops the work.
    revoked_ms: Option<i64>,
}

/// The reason why work is paused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OwnerDenied {
    /// The owner has lost a right.
    #[error("its owner {owner} lacks the right {}", operation.name())]
    Right {
        /// The owner's principal.
        owner: String,
        /// The operation that the work needs.
        operation: Operation,
    },
    /// The work has no owner, and clients that have not logged in lack a right.
    #[error("it has no owner, and needs the right {}; start it again as a user who has that", .0.name())]
    NoOwner(Operation),
    /// The owner's access was revoked after the work began.
    #[error("its owner {0} was revoked")]
    Revoked(String),
}

impl Owner {
    /// Creates the owner of work that began before the cluster could revoke users.
    pub fn never_revoked(principal: Principal, address: IpAddr) -> Self {
        Self { principal, address, revoked_ms: None }
    }

    /// Returns the owner of work that has stored this text, or none.
    pub fn of(stored: Option<&str>) -> Self {
        stored.map_or_else(
            || Self::never_revoked(Principal::anonymous(), Ipv4Addr::UNSPECIFIED.into()),
            Self::parse,
        )
    }

    /// Parses the stored form, which is `ADDRESS[@REVOKED_MS] PRINCIPAL`. Malformed text gives an owner without rights of its own.
    pub fn parse(text: &str) -> Self {
        let (head, principal) = text.split_once(' ').unwrap_or_default();
        let (address, revoked_ms) = head.split_once('@').unwrap_or((head, ""));
        Self {
            principal: Principal::from_text(principal),
            address: address.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
            revoked_ms: revoked_ms.parse().ok(),
        }
    }

    /// Returns the owner's principal, with its groups.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Returns the address for the owner's ACLs and audit events.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.address, 0)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let revoked = self.revoked_ms.map(|ms| format!("@{ms}")).unwrap_or_default();
        write!(f, "{}{revoked} {}", self.address, self.principal.to_text())
    }
}

impl AccessService {
    /// Returns the stored form of the owner of work that a caller starts now, or None if the work gets none.
    pub fn new_owner(&self, principal: &Principal, address: IpAddr) -> Option<String> {
        self.authorizer.has_acls().then(|| self.owner_from_now(principal.clone(), address).to_string())
    }

    /// Returns a user as the owner of work that begins now.
    pub fn owner_from_now(&self, principal: Principal, address: IpAddr) -> Owner {
        let last = self.local_shards.image.load().revocations().of(principal.as_str());
        Owner { principal, address, revoked_ms: last.map(|revocation| revocation.at_ms) }
    }

    /// Checks that an owner may perform an operation now, and audits a denial.
    ///
    /// # Errors
    /// If the work must pause.
    pub fn authorize_owner(
        &self,
        owner: &Owner,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), OwnerDenied> {
        if self.is_revoked_owner(owner) {
            return Err(OwnerDenied::Revoked(owner.principal.to_string()));
        }
        match self.authorize(&owner.principal, owner.address(), operation, resource) {
            true => Ok(()),
            false if owner.address.is_unspecified() => Err(OwnerDenied::NoOwner(operation)),
            false => Err(OwnerDenied::Right { owner: owner.principal.to_string(), operation }),
        }
    }

    /// Like [`Self::authorize_owner`], without an audit event.
    pub(crate) fn owner_may(&self, owner: &Owner, operation: Operation, resource: Resource<'_>) -> bool {
        !self.is_revoked_owner(owner) && self.may(&owner.principal, owner.address, operation, resource)
    }

    /// Returns whether the owner was revoked after the work began.
    pub fn is_revoked_owner(&self, owner: &Owner) -> bool {
        let last = self.local_shards.image.load().revocations().of(owner.principal.as_str());
        last.is_some_and(|last| Some(last.at_ms) != owner.revoked_ms)
    }
}

impl Incoming {
    /// Returns the owner of work that this request starts, as [`Broker::new_owner`] does.
    pub(crate) fn owner(&self) -> Option<String> {
        self.requests.access.new_owner(&self.principal, self.peer.ip())
    }
}

#[cfg(test)]
#[test]
fn the_stored_form_round_trips() {
    for text in ["10.0.0.1 User:a b@c", "::1@1700000000000 Group:x y\0User:alice"] {
        assert_eq!(Owner::parse(text).to_string(), text);
    }
}
