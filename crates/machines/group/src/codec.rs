//! The format of this crate's records and snapshots, and the layouts that all kinds of groups share. A layout may change only with a new
//! tag or version.

use klamm_machine::{Corrupt, Format, codec};

use crate::{CommittedOffset, Generation, GenerationMember, Transaction};

/// The format of the groups' records, snapshots and calls between brokers.
pub enum GroupFormat {}

impl Format for GroupFormat {
    fn flag(byte: u8) -> Result<bool, Corrupt> {
        match byte {
            0 | 1 => Ok(byte == 1),
            _ => Err(Corrupt::Malformed("an invalid flag")),
        }
    }
}

codec! {
    in GroupFormat;
    struct Generation { id, protocol_type, protocol, leader, members }
    struct GenerationMember {
        id, instance, client_id, client_host, rebalance_timeout_ms, session_timeout_ms, metadata, assignment,
    }
    struct CommittedOffset { topic_id, offset, leader_epoch, metadata, committed_ms, expire_ms }
    struct Transaction { producer, number }
}
