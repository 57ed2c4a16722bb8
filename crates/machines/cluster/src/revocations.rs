//! The principals whose logins an administrator has ended (`docs/adr/0087`).

use std::sync::Arc;

use imbl::OrdMap;

/// The last revocation of one principal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revocation {
    /// Its position among all revocations of the cluster, from 1.
    pub number: u64,
    /// The controller's wall time.
    pub at_ms: i64,
}

/// All revocations, by principal. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revocations {
    pub(crate) by_principal: OrdMap<Arc<str>, Revocation>,
    last_number: u64,
}

impl Revocations {
    /// Returns the number of the newest revocation, or 0.
    pub fn last_number(&self) -> u64 {
        self.last_number
    }

    /// Returns a principal's last revocation.
    pub fn of(&self, principal: &str) -> Option<Revocation> {
        self.by_principal.get(principal).copied()
    }

    /// Returns the principal whose revocation records that a user has had a password. No login has a principal of this type.
    pub fn password_principal(user: &str) -> String {
        format!("Password:{user}")
    }

    /// Returns whether a user with a password was deleted or revoked under this name.
    pub fn had_password(&self, user: &str) -> bool {
        self.of(&Self::password_principal(user)).is_some()
    }

    /// Returns whether a principal was revoked after [`Self::last_number`] was `number`.
    pub fn is_revoked_since(&self, principal: &str, number: u64) -> bool {
        self.last_number > number && self.of(principal).is_some_and(|last| last.number > number)
    }

    pub(crate) fn insert(&mut self, principal: &str, revocation: Revocation) {
        self.last_number = self.last_number.max(revocation.number);
        self.by_principal.insert(principal.into(), revocation);
    }
}
