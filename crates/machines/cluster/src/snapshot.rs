//! The codec of the cluster's snapshots, version 1. A snapshot is a list of key-value pairs: one for the counters, and one for each topic,
//! effect, pending move, broker and so on. The first byte of a key is its kind, and the first byte of a value is the version. The
//! `FORGOTTEN_PRODUCERS_KEY_TAG` pair exists only if there are producers whose state may have been deleted.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter, SnapshotPair};
use klamm_model::{Epoch, FormatLevel, PartitionId, ShardId};

use crate::{
    Broker, Cluster, MirrorChange, Registration, Revocation, SecurityChange, Shard, ShardRole, Topic,
    codec::{ClusterFormat, Sentinel, WithoutListeners},
};

const VALUE_VERSION: u8 = 1;
const COUNTERS_KEY_TAG: u8 = 0;
const TOPIC_KEY_TAG: u8 = 1;
const EFFECT_KEY_TAG: u8 = 2;
const FORGOTTEN_PRODUCERS_KEY_TAG: u8 = 3;
const MOVE_KEY_TAG: u8 = 4;
const MEMORY_EPOCH_KEY_TAG: u8 = 5;
const BROKER_KEY_TAG: u8 = 6;
const SHARD_OWNER_KEY_TAG: u8 = 7;
const CONTROLLER_KEY_TAG: u8 = 8;
const EPOCH_LEAD_KEY_TAG: u8 = 9;
const HIGHEST_BROKER_ID_KEY_TAG: u8 = 10;
const REPLICAS_KEY_TAG: u8 = 11;
const ACL_KEY_TAG: u8 = 12;
const CREDENTIAL_KEY_TAG: u8 = 13;
const LISTENERS_KEY_TAG: u8 = 14;
const QUOTA_KEY_TAG: u8 = 15;
const CONFIGS_KEY_TAG: u8 = 16;
const TOKEN_KEY_TAG: u8 = 17;
const FORMAT_LEVEL_KEY_TAG: u8 = 18;
const PINS_KEY_TAG: u8 = 19;
const REPLICA_ORDER_KEY_TAG: u8 = 20;
const REMOVED_SHARD_KEY_TAG: u8 = 21;
/// The registry's own key and value follow the kind and the version.
const REGISTRY_KEY_TAG: u8 = 22;
const MIRROR_KEY_TAG: u8 = 23;
const ROLE_MEMBERSHIP_KEY_TAG: u8 = 24;
const ENDED_SESSION_KEY_TAG: u8 = 25;
const REVOCATION_KEY_TAG: u8 = 26;
const CAPS_KEY_TAG: u8 = 27;

fn pair_with(kind: u8, id: &[u8], write: impl FnOnce(&mut PayloadWriter)) -> SnapshotPair {
    let mut out = PayloadWriter::default();
    out.u8(VALUE_VERSION);
    write(&mut out);
    (Bytes::from([&[kind], id].concat()), Bytes::from(out.finish().concat()))
}

fn pair(kind: u8, id: &[u8], value: &impl Codec<ClusterFormat>) -> SnapshotPair {
    pair_with(kind, id, |out| ClusterFormat::put(out, value))
}

pub(crate) fn encode(cluster: &Cluster) -> Vec<SnapshotPair> {
    let mut pairs = Vec::new();
    // The format level comes first, so that an earlier release stops before it reads any pair whose layout has changed.
    if cluster.format_level > FormatLevel::FIRST {
        pairs.push(pair(FORMAT_LEVEL_KEY_TAG, &[], &cluster.format_level));
    }
    pairs.push(pair_with(COUNTERS_KEY_TAG, &[], |out| {
        out.bytes(cluster.id.as_ref().map_or(&[], |id| &id[..]));
        let shards: Vec<_> = cluster.shards.iter().map(|(id, shard)| (*id, shard.role)).collect();
        ClusterFormat::put(out, &(cluster.next_producer_id, cluster.next_number, shards));
    }));
    for (id, topic) in &cluster.topics {
        pairs.push(pair(TOPIC_KEY_TAG, &id.0, topic));
    }
    for (sequence, effect) in &cluster.outbox {
        pairs.push(pair(EFFECT_KEY_TAG, &sequence.to_be_bytes(), effect));
    }
    if cluster.forgotten_below > 0 {
        pairs.push(pair(FORGOTTEN_PRODUCERS_KEY_TAG, &[], &cluster.forgotten_below));
    }
    for (partition, pending) in &cluster.moves {
        pairs.push(pair(MOVE_KEY_TAG, &partition.to_bytes(), pending));
    }
    if cluster.memory_epoch > Epoch(0) {
        pairs.push(pair(MEMORY_EPOCH_KEY_TAG, &[], &cluster.memory_epoch));
    }
    for (id, broker) in &cluster.brokers {
        pairs.push(pair_with(BROKER_KEY_TAG, &id.to_be_bytes(), |out| {
            ClusterFormat::put(out, &broker.status);
            Codec::<WithoutListeners>::put(&broker.registration, out);
        }));
    }
    for (id, broker) in cluster.brokers.iter().filter(|(_, broker)| !broker.registration.listeners.is_empty())
    {
        pairs.push(pair(LISTENERS_KEY_TAG, &id.to_be_bytes(), &broker.registration.listeners));
    }
    for acl in cluster.acls.iter() {
        pairs.push(pair(ACL_KEY_TAG, &ClusterFormat::to_bytes(acl), &()));
    }
    for (user, mechanism, credential) in cluster.credentials() {
        let key = [&[mechanism.code().unsigned_abs()], user.as_bytes()].concat();
        let (user, credential) = (user.to_string(), credential.as_ref().clone());
        let change = SecurityChange::SetCredential { user, mechanism, credential };
        pairs.push(pair(CREDENTIAL_KEY_TAG, &key, &change));
    }
    for (owner, rates) in cluster.quotas.iter() {
        for (quota, rate) in rates {
            let change = SecurityChange::SetQuota { owner: owner.clone(), quota: *quota, rate: Some(*rate) };
            pairs.push(pair(QUOTA_KEY_TAG, &change.to_bytes(), &()));
        }
    }
    for (id, token) in &cluster.tokens {
        pairs.push(pair(TOKEN_KEY_TAG, id.as_bytes(), &SecurityChange::SetToken(token.as_ref().clone())));
    }
    for (owner, configs) in &cluster.configs {
        pairs.push(pair(CONFIGS_KEY_TAG, &ClusterFormat::to_bytes(owner), configs));
    }
    if cluster.brokers.keys().next_back().is_none_or(|last| *last < cluster.highest_broker_id) {
        pairs.push(pair(HIGHEST_BROKER_ID_KEY_TAG, &[], &cluster.highest_broker_id));
    }
    for (id, shard) in &cluster.shards {
        if let Some(owner) = shard.owner {
            pairs.push(pair(
                SHARD_OWNER_KEY_TAG,
                &id.0.to_be_bytes(),
                &(owner, shard.epoch, shard.handovers),
            ));
        }
    }
    if let (Some(controller), Some(secret)) = (cluster.controller, cluster.secret) {
        pairs.push(pair(CONTROLLER_KEY_TAG, &[], &(controller, secret)));
    }
    for (shard, replicas) in &cluster.replicas {
        pairs.push(pair(REPLICAS_KEY_TAG, &shard.0.to_be_bytes(), &replicas.to_vec()));
    }
    if !cluster.pins.is_empty() {
        let all: Vec<_> = cluster.pins.iter().map(|(shard, broker)| (*shard, *broker)).collect();
        pairs.push(pair(PINS_KEY_TAG, &[], &all));
    }
    for (partition, brokers) in &cluster.replica_orders {
        pairs.push(pair(REPLICA_ORDER_KEY_TAG, &partition.to_bytes(), &brokers.to_vec()));
    }
    for (shard, floor) in &cluster.removed {
        pairs.push(pair(REMOVED_SHARD_KEY_TAG, &shard.0.to_be_bytes(), floor));
    }
    for (partition, lead) in &cluster.epoch_leads {
        pairs.push(pair(EPOCH_LEAD_KEY_TAG, &partition.to_bytes(), lead));
    }
    for (key, value) in cluster.registry.snapshot() {
        pairs.push((
            [&[REGISTRY_KEY_TAG], &key[..]].concat().into(),
            [&[VALUE_VERSION], &value[..]].concat().into(),
        ));
    }
    for (name, mirror) in &cluster.mirrors {
        for (key, change) in mirror.changes() {
            pairs.push(pair(
                MIRROR_KEY_TAG,
                &[name.as_bytes(), &[0], &key].concat(),
                &(name.to_string(), change),
            ));
        }
    }
    for membership in cluster.roles.iter() {
        pairs.push(pair(ROLE_MEMBERSHIP_KEY_TAG, &SecurityChange::AddMember(membership).to_bytes(), &()));
    }
    for (user, id) in cluster.ended_sessions.iter() {
        let change = SecurityChange::EndSession { user: user.to_owned(), id, expired_before_ms: i64::MIN };
        pairs.push(pair(ENDED_SESSION_KEY_TAG, &change.to_bytes(), &()));
    }
    for (team, caps) in &cluster.caps {
        pairs.push(pair(
            CAPS_KEY_TAG,
            team.as_bytes(),
            &SecurityChange::SetCaps { team: team.clone(), caps: caps.clone() },
        ));
    }
    for (principal, Revocation { number, at_ms }) in &cluster.revocations.by_principal {
        let change = SecurityChange::Revoke { principal: principal.to_string(), at_ms: *at_ms };
        pairs.push(pair(REVOCATION_KEY_TAG, &change.to_bytes(), number));
    }
    pairs
}

pub(crate) fn restore(cluster: &mut Cluster, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
    let (mut key, mut input) = (PayloadReader::new(key), PayloadReader::new(value));
    if input.u8()? != VALUE_VERSION {
        return Err(Corrupt::Unknown("a cluster snapshot of an unknown version"));
    }
    match key.u8()? {
        FORMAT_LEVEL_KEY_TAG => cluster.format_level = ClusterFormat::get(&mut input)?,
        COUNTERS_KEY_TAG => {
            let id = input.bytes()?;
            cluster.id = if id.is_empty() { None } else { Some(PayloadReader::new(id).array()?) };
            cluster.next_producer_id = input.i64()?;
            cluster.next_number = input.u64()?;
            for (id, role) in ClusterFormat::get::<Vec<(ShardId, ShardRole)>>(&mut input)? {
                cluster.shards.entry(id).or_insert(Shard::new(role)).role = role;
            }
        }
        TOPIC_KEY_TAG => {
            let topic: Topic = ClusterFormat::get(&mut input)?;
            if cluster.names.contains_key(&topic.name) || cluster.topics.contains_key(&topic.id) {
                return Err(Corrupt::Duplicate("a duplicate topic in a cluster snapshot"));
            }
            cluster.insert_topic(topic);
        }
        MOVE_KEY_TAG => {
            let partition = PartitionId::from_bytes(key.array()?);
            if cluster.partition(partition).is_none() {
                return Err(Corrupt::MissingReferent("a move of an unknown partition"));
            }
            cluster.start_move(partition, ClusterFormat::get(&mut input)?);
            cluster.update_misplaced_for_partition(partition);
        }
        MEMORY_EPOCH_KEY_TAG => cluster.memory_epoch = Epoch(input.u32()?),
        BROKER_KEY_TAG => {
            let status = ClusterFormat::get(&mut input)?;
            let registration: Registration = Codec::<WithoutListeners>::get(&mut input)?;
            cluster.highest_broker_id = cluster.highest_broker_id.max(registration.id);
            cluster.brokers.insert(registration.id, Arc::new(Broker { registration, status }));
        }
        LISTENERS_KEY_TAG => {
            let broker = cluster.brokers.get_mut(&key.i32()?);
            let broker = broker.ok_or(Corrupt::MissingReferent("listeners of an unknown broker"))?;
            Arc::make_mut(broker).registration.listeners = ClusterFormat::get(&mut input)?;
        }
        ACL_KEY_TAG => cluster.acls.add(ClusterFormat::get(&mut key)?),
        QUOTA_KEY_TAG => match ClusterFormat::get(&mut key)? {
            change @ SecurityChange::SetQuota { .. } => cluster.replay_security(&change),
            _ => return Err(Corrupt::Malformed("a change instead of a quota")),
        },
        CONFIGS_KEY_TAG => {
            let owner = ClusterFormat::get(&mut key)?;
            cluster.replay_configured(owner, ClusterFormat::get(&mut input)?);
        }
        TOKEN_KEY_TAG => match ClusterFormat::get(&mut input)? {
            change @ SecurityChange::SetToken(_) => cluster.replay_security(&change),
            _ => return Err(Corrupt::Malformed("a change instead of a delegation token")),
        },
        CREDENTIAL_KEY_TAG => match ClusterFormat::get(&mut input)? {
            change @ SecurityChange::SetCredential { .. } => cluster.replay_security(&change),
            _ => return Err(Corrupt::Malformed("a change instead of a password")),
        },
        SHARD_OWNER_KEY_TAG => {
            let shard = cluster.shards.get_mut(&ShardId(key.u32()?));
            let shard = shard.ok_or(Corrupt::MissingReferent("an owner of an unknown shard"))?;
            (shard.owner, shard.epoch) = (Some(input.i32()?), Epoch(input.u32()?));
            shard.handovers = input.u32()?;
        }
        CONTROLLER_KEY_TAG => {
            (cluster.controller, cluster.secret) = (Some(input.i32()?), Some(input.array()?));
        }
        EPOCH_LEAD_KEY_TAG => {
            cluster.epoch_leads.insert(PartitionId::from_bytes(key.array()?), input.u32()?);
        }
        REPLICAS_KEY_TAG => {
            let shard = ShardId(key.u32()?);
            cluster.replicas.insert(shard, ClusterFormat::get_list(&mut input)?);
        }
        PINS_KEY_TAG => cluster.replay_pins(&<Vec<_> as Codec<Sentinel>>::get(&mut input)?),
        REPLICA_ORDER_KEY_TAG => {
            let partition = PartitionId::from_bytes(key.array()?);
            cluster.replica_orders.insert(partition, ClusterFormat::get_list(&mut input)?);
        }
        REMOVED_SHARD_KEY_TAG => {
            cluster.removed.insert(ShardId(key.u32()?), Epoch(input.u32()?));
        }
        REGISTRY_KEY_TAG => {
            cluster.registry.restore(key.take(key.remaining())?, input.take(input.remaining())?)?
        }
        MIRROR_KEY_TAG => {
            let (name, change): (String, MirrorChange) = ClusterFormat::get(&mut input)?;
            cluster.replay_mirror(&name, &change);
        }
        ROLE_MEMBERSHIP_KEY_TAG => match ClusterFormat::get(&mut key)? {
            SecurityChange::AddMember(membership) => cluster.roles.add(&membership),
            _ => return Err(Corrupt::Malformed("a change instead of a role's member")),
        },
        ENDED_SESSION_KEY_TAG => match ClusterFormat::get(&mut key)? {
            SecurityChange::EndSession { user, id, .. } => cluster.ended_sessions.insert(&user, id),
            _ => return Err(Corrupt::Malformed("a change instead of an ended session")),
        },
        REVOCATION_KEY_TAG => match ClusterFormat::get(&mut key)? {
            SecurityChange::Revoke { principal, at_ms } => {
                cluster.revocations.insert(&principal, Revocation { number: input.u64()?, at_ms })
            }
            _ => return Err(Corrupt::Malformed("a change instead of a revocation")),
        },
        CAPS_KEY_TAG => match ClusterFormat::get(&mut input)? {
            change @ SecurityChange::SetCaps { .. } => cluster.replay_security(&change),
            _ => return Err(Corrupt::Malformed("a change instead of a team's caps")),
        },
        HIGHEST_BROKER_ID_KEY_TAG => cluster.highest_broker_id = input.i32()?,
        FORGOTTEN_PRODUCERS_KEY_TAG => cluster.forgotten_below = input.i64()?,
        EFFECT_KEY_TAG => {
            cluster.outbox.insert(key.u64()?, ClusterFormat::get(&mut input)?);
        }
        _ => return Err(Corrupt::Unknown("an unknown kind of cluster snapshot")),
    }
    input.finish()
}
