//! SASL/PLAIN users that are defined in a broker's configuration, as in Kafka's JAAS configuration. The cluster does not store them.

use std::{collections::BTreeMap, fmt, num::NonZeroU32, sync::Arc};

use klamm_security::Mechanism;

/// User names with the digests of their passwords. If a name occurs twice, the later entry wins.
#[derive(Clone, Default)]
pub struct PlainUsers(Arc<BTreeMap<String, Vec<u8>>>);

impl PlainUsers {
    /// Returns true if the user exists and the password matches.
    pub fn accepts(&self, user: &str, password: &str) -> bool {
        self.0.get(user) == Some(&digest(user, password))
    }

    /// The digest of a user's password.
    pub(crate) fn digest_of(&self, user: &str) -> Option<&[u8]> {
        self.0.get(user).map(Vec::as_slice)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Whether no users are configured.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Hashes a password. Comparing digests instead of passwords keeps the comparison's timing from revealing the password.
fn digest(user: &str, password: &str) -> Vec<u8> {
    Mechanism::Sha256.salt(user, password.as_bytes(), NonZeroU32::MIN)
}

impl FromIterator<(String, String)> for PlainUsers {
    fn from_iter<T: IntoIterator<Item = (String, String)>>(users: T) -> Self {
        let digested = |(user, password): (String, String)| {
            let digest = digest(&user, &password);
            (user, digest)
        };
        Self(Arc::new(users.into_iter().map(digested).collect()))
    }
}

impl fmt::Debug for PlainUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
