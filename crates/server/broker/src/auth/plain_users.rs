//! Users of PLAIN that a broker's configuration names, as Kafka's JAAS does. The cluster does not store them.

use std::{collections::BTreeMap, fmt, num::NonZeroU32, sync::Arc};

use klamm_security::Mechanism;

/// Names with their passwords. Of two with the same name, the later one holds.
#[derive(Clone, Default)]
pub struct PlainUsers(Arc<BTreeMap<String, Vec<u8>>>);

impl PlainUsers {
    /// Whether this is a user and its password.
    pub fn accepts(&self, user: &str, password: &str) -> bool {
        self.0.get(user) == Some(&digest(user, password))
    }

    /// The digest of a user's password.
    pub(crate) fn digest_of(&self, user: &str) -> Option<&[u8]> {
        self.0.get(user).map(Vec::as_slice)
    }

    /// Whether nobody can log in.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Digests are compared, so that the time of a comparison says nothing about the password.
fn digest(user: &str, password: &str) -> Vec<u8> {
    Mechanism::Sha256.salt(user, password.as_bytes(), NonZeroU32::MIN)
}

impl FromIterator<(String, String)> for PlainUsers {
    fn from_iter<T: IntoIterator<Item = (String, String)>>(all: T) -> Self {
        let digested = |(user, password): (String, String)| {
            let digest = digest(&user, &password);
            (user, digest)
        };
        Self(Arc::new(all.into_iter().map(digested).collect()))
    }
}

impl fmt::Debug for PlainUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
