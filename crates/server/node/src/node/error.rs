//! Why a broker did not start.

use std::io;

use klamm_member::JoinError;
use klamm_model::{ShardId, is_newer};

use crate::{certificates::CertificateError, config::ConfigError, stores::StoreError};

/// Why a broker did not start. The text is for the person who started it.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address can't be had.
    #[error("can't listen on {address}: {error}{}", hint(.error))]
    Listen {
        /// The address.
        address: String,
        /// What the system said.
        error: io::Error,
    },
    /// The configuration contradicts itself.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// There is no certificate.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The keys that verify tokens can't be loaded.
    #[error("{0}")]
    Tokens(String),
    /// SQL's settings are wrong.
    #[error("can't serve SQL: {0}")]
    Sql(String),
    /// The stores can't be had.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A shard can't be loaded.
    #[error("shard {shard} of {data} can't be loaded: {why}{}", remedy(.why))]
    Shard {
        /// The shard.
        shard: ShardId,
        /// The stores.
        data: String,
        /// What was found.
        why: String,
    },
    /// A disk failed to sync while the broker started.
    #[error("{0}")]
    Failed(String),
    /// The broker has no place in its cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
}

fn remedy(why: &str) -> &'static str {
    // Data of a later release is whole, and its error says what to do.
    if is_newer(why) {
        ""
    } else if why.contains("no storage space") || why.contains("No space left") {
        "; free some space and start again"
    } else {
        "; restore it from a backup, run `klamm storage salvage` on a damaged folder, or start over with another directory or store"
    }
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; another process listens there (choose another with --listen, or port 0)"
        }
        io::ErrorKind::PermissionDenied => {
            "; ports below 1024 need privileges (choose another with --listen)"
        }
        _ => "",
    }
}

#[test]
fn a_full_disk_is_not_called_damaged() {
    assert_eq!(remedy("its disk has no storage space"), "; free some space and start again");
    assert!(remedy("a checksum does not match").contains("backup"));
}
