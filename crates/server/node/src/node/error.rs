//! The errors of starting a broker.

use std::io;

use klamm_member::{JoinError, LoadError};
use klamm_model::ShardId;
use klamm_store::Fault;

use crate::{
    certificates::CertificateError, config::ConfigError, listen_hint::with_listen_hint, stores::StoreError,
};

/// The reason why a broker did not start. The text is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A listen address can't be bound.
    #[error("can't listen on {address}: {error}")]
    Listen {
        /// The address that could not be bound.
        address: String,
        /// The operating system's error, followed by advice if there is any.
        error: io::Error,
    },
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A TLS certificate can't be loaded.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The keys that verify tokens can't be loaded.
    #[error("{0}")]
    Tokens(String),
    /// The cluster is secured, and no listener authenticates clients.
    #[error(
        "this cluster has run with logins or ACLs, but now no listener authenticates clients; start it with its configuration, or set \
         authorization=none to serve everybody"
    )]
    LoginsDropped,
    /// The cluster has enforced ACLs, and a Kafka configuration has no authorizer.
    #[error(
        "this cluster has run with ACLs, but the configuration has no authorizer; set authorizer.class.name, or authorization=none to ignore them"
    )]
    AclsDropped,
    /// The cluster has restricted or named its users with a key that the configuration omits.
    #[error(
        "this cluster has run with {key}, and without it somebody could gain rights; set it again, or to {default:?} if you \
         mean to drop it"
    )]
    AccessKeyDropped {
        /// The key.
        key: &'static str,
        /// Its default value.
        default: String,
    },
    /// A listener names a provider's users by a key that single sign-on lacks.
    #[error(
        "a listener has its own {key}, and single sign-on would escape the deny rules that rely on it; set it for the broker too, or \
         to {default:?} if that is meant"
    )]
    KeyOnlyOfListener {
        /// The key.
        key: &'static str,
        /// Its default value.
        default: String,
    },
    /// The configuration has an administrator, and nobody has to log in.
    #[error(
        "sasl.first.user is set, but no listener authenticates clients; listen on SASL_SSL://…, or set authorization=none to serve everybody"
    )]
    FirstUserWithoutLogins,
    /// The SQL settings are invalid.
    #[error("can't serve SQL: {0}")]
    Sql(String),
    /// The stores can't be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A shard can't be loaded.
    #[error("shard {shard} of {data} can't be loaded: {why}")]
    Shard {
        /// The id of the shard.
        shard: ShardId,
        /// A description of the broker's stores.
        data: String,
        /// The cause, followed by the remedy if there is one.
        why: String,
    },
    /// A disk failed to sync while the broker started.
    #[error("{0}")]
    Failed(String),
    /// The broker can't join its cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
}

impl StartError {
    /// Creates the error for an address that can't be bound. `setting` names the flag or key of that listener.
    pub(crate) fn listen(address: &str, setting: &str, error: io::Error) -> Self {
        Self::Listen { address: address.to_owned(), error: with_listen_hint(error, setting) }
    }

    /// Creates the error for a shard that can't be loaded. The released variant has no field for a typed cause, so the remedy is chosen
    /// here.
    pub(super) fn shard(shard: ShardId, data: String, error: &LoadError) -> Self {
        Self::Shard { shard, data, why: format!("{error}{}", remedy(error.fault())) }
    }
}

fn remedy(fault: Fault) -> &'static str {
    match fault {
        // The data is intact, and the error already says what to do.
        Fault::TooNew | Fault::Unavailable => "",
        Fault::Absent => {
            "; put the missing data back, or restore all stores from a backup; to go on without it, run `klamm storage salvage`"
        }
        Fault::Full => "; free some space and start again",
        Fault::Damaged => {
            "; restore it from a backup, run `klamm storage salvage`, or start over with another directory or store"
        }
    }
}

#[test]
fn full_disk_is_not_reported_as_damage() {
    assert_eq!(
        StartError::shard(ShardId::CLUSTER, "data".to_owned(), &LoadError::DiskFull).to_string(),
        "shard 0 of data can't be loaded: its disk has no storage space; free some space and start again"
    );
    assert!(remedy(Fault::Damaged).contains("backup"));
    assert_eq!(remedy(Fault::TooNew), "");
}
