//! Chooses the version of an API: the highest that both the broker and the client support. It has no I/O.

use std::collections::BTreeMap;

use klamm_protocol::ApiKey;

/// The highest ApiVersions version that this client sends. Version 5 names the cluster and the broker that the client expects (KIP-1242).
pub(crate) const API_VERSIONS_VERSION_MAX: i16 = 4;

/// The key and the version of the private API of Klamm's schema registry.
pub(crate) const REGISTRY_API: (i16, i16) = klamm_protocol::PrivateApiKey::Registry.with_version();

/// The lowest and highest version that a broker supports, by API key.
#[derive(Debug, Clone, Default)]
pub(crate) struct BrokerApiVersions(BTreeMap<i16, (i16, i16)>);

/// The reason why no version of an API can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unsupported {
    /// The broker does not support the API.
    Api,
    /// The broker supports only this range of versions, none of which the client can use.
    Version((i16, i16)),
}

impl BrokerApiVersions {
    pub(crate) fn new(served: impl IntoIterator<Item = (i16, i16, i16)>) -> Self {
        Self(served.into_iter().map(|(key, min, max)| (key, (min, max))).collect())
    }

    pub(crate) fn serves(&self, api: ApiKey) -> bool {
        self.0.contains_key(&api.key())
    }

    /// Whether the broker supports this version of an API, which may be a private one.
    pub(crate) fn has(&self, key: i16, version: i16) -> bool {
        self.0.get(&key).is_some_and(|&(min, max)| (min..=max).contains(&version))
    }

    /// Returns the highest common version up to `cap`.
    pub(crate) fn highest_common(&self, api: ApiKey, cap: i16) -> Result<i16, Unsupported> {
        let &(min, max) = self.0.get(&api.key()).ok_or(Unsupported::Api)?;
        let version = max.min(api.version_max()).min(cap);
        if version < min.max(api.version_min()) { Err(Unsupported::Version((min, max))) } else { Ok(version) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_the_highest_common_version() {
        let versions = BrokerApiVersions::new([(0, 0, 9), (1, 0, 99), (3, 90, 99), (8, 2, 10)]);
        assert_eq!(versions.highest_common(ApiKey::Produce, i16::MAX), Ok(9));
        assert_eq!(versions.highest_common(ApiKey::Fetch, i16::MAX), Ok(ApiKey::Fetch.version_max()));
        assert_eq!(versions.highest_common(ApiKey::Metadata, i16::MAX), Err(Unsupported::Version((90, 99))));
        assert_eq!(versions.highest_common(ApiKey::OffsetCommit, 9), Ok(9));
        assert_eq!(versions.highest_common(ApiKey::Heartbeat, i16::MAX), Err(Unsupported::Api));
        assert!(versions.serves(ApiKey::Produce) && !versions.serves(ApiKey::Heartbeat));
    }
}
