//! The encoding of transactions in snapshots, version 1: one key-value pair for each transactional id.

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, SnapshotPair};

use crate::{
    Participants, Stage, Transaction, Transactions,
    record::{put_id, put_optional_producer, put_producer, read_id, read_optional_producer, read_producer},
};

const VERSION: u8 = 1;

/// The first byte of each transaction's snapshot key. The keys of groups, which share the snapshot, start with lower bytes.
pub const SNAPSHOT_KEY_PREFIX: u8 = 0x40;

pub(crate) fn encode(transactions: &Transactions) -> Vec<SnapshotPair> {
    let pair = |(id, transaction): (_, &std::sync::Arc<Transaction>)| {
        let (mut key, mut out) = (PayloadWriter::default(), PayloadWriter::default());
        key.u8(SNAPSHOT_KEY_PREFIX);
        put_id(&mut key, id);
        out.u8(VERSION);
        put_producer(&mut out, transaction.producer);
        put_optional_producer(&mut out, transaction.previous_producer);
        put_producer(&mut out, transaction.marker);
        out.i32(transaction.timeout_ms);
        let stage = Stage::ALL.iter().position(|stage| *stage == transaction.stage);
        out.u8(stage.expect("all stages are in the list") as u8);
        out.u64(transaction.number);
        out.i64(transaction.started_ms);
        out.i64(transaction.changed_ms);
        transaction.participants.encode(&mut out);
        (Bytes::from(key.finish().concat()), Bytes::from(out.finish().concat()))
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
    let id = read_id(&mut key)?;
    let transaction = Transaction {
        producer: read_producer(&mut input)?,
        previous_producer: read_optional_producer(&mut input)?,
        marker: read_producer(&mut input)?,
        timeout_ms: input.i32()?,
        stage: *Stage::ALL
            .get(usize::from(input.u8()?))
            .ok_or(Corrupt::Malformed("a transaction's stage"))?,
        number: input.u64()?,
        started_ms: input.i64()?,
        changed_ms: input.i64()?,
        participants: Participants::decode(&mut input)?,
    };
    transactions.put(&id, transaction);
    key.finish()?;
    input.finish()
}
