//! Tells participants in one shard that a transaction ended, here or at the broker that serves the shard.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_group::{Command as GroupCommand, Request, Transaction};
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{PartitionId, ShardId};
use klamm_partition::{Command, EndError, Ending, Reply};
use klamm_shard::{Ack, ShardError};

use crate::{
    Parts,
    cluster::{effects::EffectError, peer_rpc::END},
    groups::coordinators::ask_groups,
};

/// How long another broker may take.
const CALL_MAX: Duration = Duration::from_secs(4);

/// The end of a transaction, for its participants in one shard.
pub(super) struct Endings {
    pub(super) shard: ShardId,
    pub(super) ending: Ending,
    pub(super) partitions: Vec<PartitionId>,
    pub(super) groups: Vec<Arc<str>>,
}

impl Endings {
    pub(super) fn new(shard: ShardId, ending: Ending) -> Self {
        Self { shard, ending, partitions: Vec::new(), groups: Vec::new() }
    }

    fn encode(&self) -> Bytes {
        let mut out = PayloadWriter::default();
        out.u32(self.shard.0);
        self.ending.encode(&mut out);
        out.u32(self.partitions.len() as u32);
        self.partitions.iter().for_each(|partition| out.raw(&partition.to_bytes()));
        out.u32(self.groups.len() as u32);
        self.groups.iter().for_each(|group| out.bytes(group.as_bytes()));
        out.finish().concat().into()
    }

    fn decode(body: Bytes) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(body);
        let mut endings = Self::new(ShardId(input.u32()?), Ending::decode(&mut input)?);
        for _ in 0..input.count(PartitionId::BYTES)? {
            endings.partitions.push(PartitionId::from_bytes(input.array()?));
        }
        for _ in 0..input.count(4)? {
            endings.groups.push(input.text()?.into());
        }
        Ok(endings)
    }
}

impl Parts {
    /// Tells the participants, who may have heard it before.
    pub(super) async fn end(&self, image: &Cluster, endings: &Endings) -> Result<(), EffectError> {
        if self.serves(endings.shard) {
            return self.end_here(endings).await;
        }
        let (owner, _) = image.owner(endings.shard).ok_or(EffectError::NoOwner)?;
        let others = self.others().ok_or(EffectError::NoOwner)?;
        Ok(others.call_around(image, owner, END, endings.encode(), CALL_MAX).await.map(drop)?)
    }

    async fn end_here(&self, endings: &Endings) -> Result<(), EffectError> {
        let Endings { shard, ending, partitions, groups } = endings;
        let transaction = Transaction { producer: ending.producer_id, number: ending.number.unwrap_or(0) };
        if !groups.is_empty() {
            let shard = self.groups().get(shard).cloned().ok_or(ShardError::NotServing)?;
            for group in groups {
                let group = group.as_ref().into();
                let request = Request::EndTransaction { group, transaction, commit: ending.commit };
                if ask_groups(&shard.shard, GroupCommand { epoch: None, request }).await?
                    != klamm_group::Reply::Done
                {
                    return Err(EffectError::Full);
                }
            }
        }
        if partitions.is_empty() {
            return Ok(());
        }
        let shard = self.shard(*shard).ok_or(ShardError::NotServing)?;
        let end = |partition: &PartitionId| Command::End { partition: *partition, ending: *ending };
        let replies = shard.shard.submit(partitions.iter().map(end).collect(), Ack::Durable).await?;
        for (partition, reply) in partitions.iter().zip(replies) {
            match reply {
                Reply::Ended(Ok(())) => {}
                Reply::Ended(Err(EndError::Unreserved)) => {
                    self.reserve_offsets(*partition).await?;
                    return Err(EffectError::Late);
                }
                Reply::Full => return Err(EffectError::Full),
                // Deleted, or on its way to another shard: the metadata says which, soon.
                _ => return Err(EffectError::Shard(ShardError::NotServing)),
            }
        }
        Ok(())
    }

    /// Answers [`Self::end`] of another broker.
    pub(crate) async fn answer_end(&self, body: Bytes) -> Result<Bytes, String> {
        let endings = Endings::decode(body).map_err(|corrupt| corrupt.to_string())?;
        self.end_here(&endings).await.map(|()| Bytes::new()).map_err(|error| error.to_string())
    }
}
