//! Stateless console sessions: their signatures, and the list of sessions that were logged out before they expired (`docs/adr/0055`).

use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac as _};
use imbl::OrdMap;
use sha2::Sha256;

/// The longest lifetime of a session.
pub const LIFETIME_MS_MAX: i64 = 12 * 60 * 60 * 1000;
/// The length of a signature.
pub const SIGNATURE_BYTES: usize = 32;
/// The maximum number of ended sessions that are listed for one user. Once the list is full, all sessions older than its oldest entry count
/// as ended too.
const ENDED_PER_USER_MAX: usize = 64;

fn session_mac(key: &[u8], binding: &[u8], claims: &[u8]) -> Hmac<Sha256> {
    let mac = <Hmac<Sha256> as KeyInit>::new_from_slice(key).expect("a key may have any length");
    let binding_length = (binding.len() as u64).to_be_bytes();
    mac.chain_update(b"console session")
        .chain_update(binding_length)
        .chain_update(binding)
        .chain_update(claims)
}

/// Signs a session's claims. `binding` identifies the user's credential, so the signature becomes invalid when the credential changes.
pub fn sign(key: &[u8], binding: &[u8], claims: &[u8]) -> Vec<u8> {
    session_mac(key, binding, claims).finalize().into_bytes().to_vec()
}

/// Checks a signature in constant time.
pub fn verify(key: &[u8], binding: &[u8], claims: &[u8], signature: &[u8]) -> bool {
    session_mac(key, binding, claims).verify_slice(signature).is_ok()
}

/// Identifies a session among the sessions of its user. Older sessions sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId {
    /// The wall-clock time at which the session started.
    pub issued_ms: i64,
    /// A random number that distinguishes sessions with the same start time.
    pub nonce: u64,
}

/// The sessions that were ended by a logout, and have not expired yet. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndedSessions(OrdMap<Arc<str>, Arc<[SessionId]>>);

impl EndedSessions {
    /// Marks a session as ended.
    pub fn insert(&mut self, user: &str, id: SessionId) {
        let mut ids = self.0.get(user).map_or_else(Vec::new, |ids| ids.to_vec());
        if let Err(index) = ids.binary_search(&id) {
            ids.insert(index, id);
            self.0.insert(user.into(), ids[ids.len().saturating_sub(ENDED_PER_USER_MAX)..].into());
        }
    }

    /// Removes the users whose ended sessions were all issued before this time.
    pub fn evict_before(&mut self, issued_ms: i64) {
        let expired = self.0.iter().filter(|(_, ids)| ids.iter().all(|id| id.issued_ms < issued_ms));
        for user in expired.map(|(user, _)| Arc::clone(user)).collect::<Vec<_>>() {
            self.0.remove(&user);
        }
    }

    /// Returns whether a session has ended: it is listed, or it is older than every entry of its user's full list.
    pub fn contains(&self, user: &str, id: SessionId) -> bool {
        self.0
            .get(user)
            .is_some_and(|ids| ids.contains(&id) || ids.len() == ENDED_PER_USER_MAX && id < ids[0])
    }

    /// Iterates over all listed sessions, with their users.
    pub fn iter(&self) -> impl Iterator<Item = (&str, SessionId)> {
        self.0.iter().flat_map(|(user, ids)| ids.iter().map(|id| (&**user, *id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(issued_ms: i64) -> SessionId {
        SessionId { issued_ms, nonce: 7 }
    }

    #[test]
    fn signature_covers_key_binding_and_claims() {
        let signature = sign(b"key", b"ab", b"c");
        assert!(verify(b"key", b"ab", b"c", &signature));
        for (key, binding, claims) in [("other", "ab", "c"), ("key", "a", "bc"), ("key", "ab", "d")] {
            assert!(!verify(key.as_bytes(), binding.as_bytes(), claims.as_bytes(), &signature));
        }
        assert!(!verify(b"key", b"ab", b"c", &signature[1..]));
    }

    #[test]
    fn full_list_never_revives_a_session() {
        let mut ended = EndedSessions::default();
        (1..=1000).for_each(|issued_ms| ended.insert("User:a", id(issued_ms)));
        assert_eq!(ended.iter().count(), ENDED_PER_USER_MAX);
        assert!((1..=1000).all(|issued_ms| ended.contains("User:a", id(issued_ms))));
        assert!(!ended.contains("User:a", id(1001)) && !ended.contains("User:b", id(5)));
        ended.evict_before(1000);
        assert!(ended.contains("User:a", id(1000)));
        ended.evict_before(1001);
        assert_eq!(ended, EndedSessions::default());
    }
}
