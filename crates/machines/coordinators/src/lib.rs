//! The state machine of shards that hold groups and transactional ids. It combines the group machine and the transaction machine, which
//! share one journal. Their records have disjoint tags, and their snapshots have disjoint keys.

use bytes::Bytes;
use klamm_group::{Command as GroupCommand, GroupRecord, Groups, Reply as GroupReply};
use klamm_machine::{
    Corrupt, DecideContext, Decision, Machine, PayloadReader, PayloadWriter, Record, ReplayContext,
    SnapshotPair, SpaceError,
};
use klamm_transaction::{
    Command as TransactionCommand, Reply as TransactionReply, SNAPSHOT_KEY_PREFIX, TransactionRecord,
    Transactions,
};

/// The combined state of the group coordinator and the transaction coordinator of one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coordinators {
    /// Consumer groups and their offsets.
    pub groups: Groups,
    /// Transactional ids and their transactions.
    pub transactions: Transactions,
}

/// A command, reply or record of either the group machine or the transaction machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupOrTransaction<G, T> {
    /// A value that belongs to the group machine.
    Group(G),
    /// A value that belongs to the transaction machine.
    Transaction(T),
}

fn map_decision<R, P, R2, P2>(
    decision: Decision<R, P>,
    map_record: fn(R) -> R2,
    map_reply: fn(P) -> P2,
) -> Decision<R2, P2> {
    let Decision { record, reply, needs_ownership_proof } = decision;
    Decision { record: record.map(map_record), reply: map_reply(reply), needs_ownership_proof }
}

impl Record for GroupOrTransaction<GroupRecord, TransactionRecord> {
    fn encode(&self, out: &mut PayloadWriter) {
        match self {
            Self::Group(record) => record.encode(out),
            Self::Transaction(record) => record.encode(out),
        }
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.peek() {
            Some(tag) if tag >= klamm_transaction::RECORD_TAG_MIN => {
                TransactionRecord::decode(input).map(Self::Transaction)
            }
            _ => GroupRecord::decode(input).map(Self::Group),
        }
    }
}

impl Machine for Coordinators {
    const CONTENTS: &'static str = "groups";

    type Command = GroupOrTransaction<GroupCommand, TransactionCommand>;
    type Reply = GroupOrTransaction<GroupReply, TransactionReply>;
    type Record = GroupOrTransaction<GroupRecord, TransactionRecord>;

    fn decide(&self, command: Self::Command, now: DecideContext) -> Decision<Self::Record, Self::Reply> {
        match command {
            GroupOrTransaction::Group(command) => map_decision(
                self.groups.decide(command, now),
                GroupOrTransaction::Group,
                GroupOrTransaction::Group,
            ),
            GroupOrTransaction::Transaction(command) => map_decision(
                self.transactions.decide(command, now),
                GroupOrTransaction::Transaction,
                GroupOrTransaction::Transaction,
            ),
        }
    }

    fn space_bytes(command: &Self::Command) -> Option<u64> {
        match command {
            GroupOrTransaction::Group(command) => Groups::space_bytes(command),
            GroupOrTransaction::Transaction(command) => Transactions::space_bytes(command),
        }
    }

    fn refuse(reply: Self::Reply, error: SpaceError) -> Self::Reply {
        match reply {
            GroupOrTransaction::Group(reply) => GroupOrTransaction::Group(Groups::refuse(reply, error)),
            GroupOrTransaction::Transaction(reply) => {
                GroupOrTransaction::Transaction(Transactions::refuse(reply, error))
            }
        }
    }

    fn replay(&mut self, record: &Self::Record, at: ReplayContext) {
        match record {
            GroupOrTransaction::Group(record) => self.groups.replay(record, at),
            GroupOrTransaction::Transaction(record) => self.transactions.replay(record, at),
        }
    }

    fn snapshot(&self) -> Vec<SnapshotPair> {
        let mut pairs = self.groups.snapshot();
        pairs.extend(self.transactions.snapshot());
        pairs
    }

    fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
        match key.first() {
            Some(&kind) if kind >= SNAPSHOT_KEY_PREFIX => self.transactions.restore(key, value),
            _ => self.groups.restore(key, value),
        }
    }
}
