//! The encoding of transactions in snapshots, version 1: one key-value pair for each transactional id.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, Format as _, PayloadReader, SnapshotPair, codec};

use crate::{Stage, Transaction, TransactionalId, Transactions, record::TransactionFormat};

const VERSION: u8 = 1;

/// The first byte of each transaction's snapshot key. The keys of groups, which share the snapshot, start with lower bytes.
pub const SNAPSHOT_KEY_PREFIX: u8 = 0x40;

codec! {
    in TransactionFormat;
    struct Transaction {
        producer, previous_producer, marker, timeout_ms, stage, number, started_ms, changed_ms, participants,
    }
    enum Stage {
        0 => Empty,
        1 => Ongoing,
        2 => PrepareCommit,
        3 => PrepareAbort,
        4 => CompleteCommit,
        5 => CompleteAbort,
    } else Corrupt::Malformed("a transaction's stage");
}

pub(crate) fn encode(transactions: &Transactions) -> Vec<SnapshotPair> {
    let pair = |(id, transaction): (&TransactionalId, &Arc<Transaction>)| {
        let key = TransactionFormat::to_bytes(&(SNAPSHOT_KEY_PREFIX, id.clone()));
        (key.into(), TransactionFormat::to_bytes(&(VERSION, Arc::clone(transaction))).into())
    };
    let mut pairs: Vec<_> = transactions.iter().map(pair).collect();
    // Keys start with the id's length, so their byte order differs from the order of the ids.
    pairs.sort();
    pairs
}

pub(crate) fn restore(transactions: &mut Transactions, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
    let (mut key, mut input) = (PayloadReader::new(key), PayloadReader::new(value));
    if key.u8()? != SNAPSHOT_KEY_PREFIX || input.u8()? != VERSION {
        return Err(Corrupt::Unknown("a transaction snapshot of an unknown version"));
    }
    transactions.put(&TransactionFormat::get(&mut key)?, TransactionFormat::get(&mut input)?);
    key.finish()?;
    input.finish()
}
