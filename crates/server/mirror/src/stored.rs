//! A mirror's settings as they are stored in the cluster's metadata. The format is JSON, and fields are only ever added.

use std::time::Duration;

use klamm_api::mirror::{Failure, FailureKind, MirrorState, Part, Settings};
use klamm_broker::{Broker, Operation, Owner, OwnerDenied, Resource};
use klamm_cluster::{Cluster, Mirror, MirrorChange, MirrorSettings};
use serde::{Deserialize, Serialize};

use crate::patterns::{self, InvalidPattern};

const DEFAULT_SYNC_INTERVAL_MS: u64 = 5000;
/// The maximum size of the encoded settings, including certificates and patterns.
const SETTINGS_BYTES_MAX: usize = 512 << 10;

/// Why a mirror can't start with these settings.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidSettings {
    #[error(transparent)]
    Pattern(#[from] InvalidPattern),
    #[error("the throttle must be 1024 bytes per second or more")]
    ThrottleTooLow,
    #[error("the sync interval must be between 100 ms and one hour")]
    SyncIntervalOutOfRange,
    #[error("a registry is named, but schemas are to be skipped")]
    UnusedRegistry,
    #[error("a mirror's settings may take {} KiB in all", SETTINGS_BYTES_MAX >> 10)]
    TooLarge,
}

/// A mirror's settings and state, as stored in the cluster's metadata.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredMirror {
    pub(crate) state: MirrorState,
    /// The source cluster's id.
    pub(crate) cluster_id: String,
    /// Stored separately, because it can't be derived from `settings` once a stopped mirror's TLS and SASL settings are erased.
    pub(crate) security_protocol: String,
    pub(crate) settings: Settings,
    /// The user who started the mirror, as [`Owner`] stores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<String>,
}

impl StoredMirror {
    /// Validates the settings of a mirror that is about to start. The source's cluster id is still empty.
    pub(crate) fn new(settings: Settings) -> Result<Self, InvalidSettings> {
        settings
            .topics
            .iter()
            .chain(&settings.exclude_topics)
            .try_for_each(|pattern| patterns::validate_pattern(pattern))?;
        if settings.throttle.is_some_and(|rate| rate < 1024) {
            return Err(InvalidSettings::ThrottleTooLow);
        }
        if settings.sync_interval_ms.is_some_and(|ms| !(100..=3_600_000).contains(&ms)) {
            return Err(InvalidSettings::SyncIntervalOutOfRange);
        }
        if settings.registry.is_some() && settings.skip.contains(&Part::Schemas) {
            return Err(InvalidSettings::UnusedRegistry);
        }
        let security_protocol = match (&settings.source.sasl, &settings.source.tls) {
            (None, None) => "PLAINTEXT",
            (None, Some(_)) => "SSL",
            (Some(_), None) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        };
        let (state, security_protocol) = (MirrorState::Running, security_protocol.to_owned());
        let stored = Self { state, cluster_id: String::new(), security_protocol, settings, owner: None };
        match stored.encode().len() <= SETTINGS_BYTES_MAX {
            true => Ok(stored),
            false => Err(InvalidSettings::TooLarge),
        }
    }

    /// Looks up a mirror in the cluster's metadata, and decodes its settings.
    pub(crate) fn find<'a>(image: &'a Cluster, name: &str) -> Result<(&'a Mirror, Self), Failure> {
        let unknown = || format!("there is no mirror {name:.64}; `klamm mirror status` lists the mirrors");
        let mirror = image.mirrors().get(name).ok_or_else(|| FailureKind::NotFound.because(unknown()))?;
        // Discard the parser's error, because it could quote a secret.
        let newer = |_| format!("the settings of mirror {name} were {}", klamm_model::NEWER_RELEASE_PHRASE);
        let stored = serde_json::from_slice(&mirror.settings.0).map_err(newer);
        Ok((mirror, stored.map_err(|reason| FailureKind::Conflict.because(reason))?))
    }

    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("settings are JSON")
    }

    /// Returns the metadata change that stores these settings.
    pub(crate) fn change(&self) -> MirrorChange {
        MirrorChange::Set(MirrorSettings(self.encode().into()))
    }

    /// Returns the mirror in the stopped state, with its secrets erased.
    pub(crate) fn stopped(mut self) -> Self {
        (self.settings.source.tls, self.settings.source.sasl, self.settings.registry) = (None, None, None);
        Self { state: MirrorState::Stopped, ..self }
    }

    /// Checks that the owner could still start the mirror. Alter on the cluster lets a user grant itself all other rights.
    pub(crate) fn authorize_owner(&self, broker: &Broker) -> Result<(), OwnerDenied> {
        let owner = Owner::of(self.owner.as_deref());
        broker.access.authorize_owner(&owner, Operation::Alter, Resource::Cluster)
    }

    pub(crate) fn copies(&self, part: Part) -> bool {
        !self.settings.skip.contains(&part)
    }

    pub(crate) fn sync_interval(&self) -> Duration {
        Duration::from_millis(self.settings.sync_interval_ms.unwrap_or(DEFAULT_SYNC_INTERVAL_MS))
    }
}
