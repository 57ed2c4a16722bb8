//! The other brokers' part: they send heartbeats to the controller, keep the cluster's state, and find or become the next controller.

use std::{pin::pin, sync::Arc, time::Duration};

use klamm_cluster::{BrokerStatus, Cluster, Command, IdTaken};
use klamm_env::{Backoff, LogLimit};
use klamm_model::{BrokerId, Bug, Epoch, FormatLevel, ShardId, Slot, planted};
use klamm_peer::{PeerError, Unreachable};
use klamm_shard::{Ack, Follower, Shard, ShardConfig, ShardState};
use tokio::time::{sleep, timeout};

use crate::{
    calls::{Heard, Heartbeat, HeartbeatFields, HeartbeatResponse, Register, SendHeartbeat},
    common::Common,
    error::FatalError,
    fenced::ABSENT,
    joining::{backoff, lead},
};

/// How long a heartbeat may take: it is answered within half a second.
const HEARTBEAT_MAX: Duration = Duration::from_millis(1500);
/// After this time without an answer, what this broker serves may be another's.
const CUT_OFF: Duration = Duration::from_secs(2);
/// After this time without an answer, the first of the others tries to be the controller. Each further one waits longer.
const PATIENCE: Duration = Duration::from_millis(2500);
const TURN: Duration = Duration::from_millis(700);
/// The longest turn, on a slow store.
const TAKEOVER_MAX: Duration = Duration::from_secs(6);
/// A broker that may have been fenced for long waits longer than the controller's pauses between two beats.
const PATIENCE_FORGOTTEN: Duration = Duration::from_secs(25);
/// The same, if nobody listens any more where the controller did. One that lives and hears nobody writes within this time.
const PATIENCE_CLOSED: Duration = Duration::from_millis(1500);
/// How long news may take to read, after that.
const READ_MAX: Duration = Duration::from_secs(8);
/// The delay after a call that failed.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));

/// Follows until this broker has shard 0, or can't be in the cluster any more.
pub(crate) async fn run(
    common: &Common,
    mut follower: Follower<Cluster>,
) -> Result<Shard<Cluster>, FatalError> {
    let mut heard = common.env.clock.monotonic();
    let mut seen = follower.next();
    let (mut next_election, lines) = (heard, LogLimit::once_per_minute());
    loop {
        let controller = follower.machine().controller().filter(|id| *id != common.id);
        let sent = common.env.clock.monotonic();
        let silence = sent.saturating_sub(heard);
        let incarnation = common.registration.incarnation;
        let has_fields = follower.machine().format_level() >= FormatLevel::CALL_FIELDS;
        let fields = has_fields.then(|| HeartbeatFields {
            wall_ms: Some(common.settings.clock.own_ms()),
            loads: common.loads(),
            reads_fields: true,
        });
        let heartbeat =
            Heartbeat { incarnation, next: follower.next(), silence, waited: common.waited(), fields };
        let asked = async {
            match controller {
                Some(id) => common.call(SendHeartbeat, id, &heartbeat, HEARTBEAT_MAX).await,
                None => Err(PeerError::NotSent(Unreachable::NoController)),
            }
        };
        let told = tokio::select! { biased;
            () = common.succeed.notified(), if !common.has_left() => return take_over(common, controller, None).await,
            told = asked => told,
        };
        let now = common.env.clock.monotonic();
        match told {
            Ok(HeartbeatResponse { heard: told @ (Heard::State(slot) | Heard::Unconfirmed(slot)), time }) => {
                // The time in a response is stale if this process was paused meanwhile.
                if now <= sent + HEARTBEAT_MAX {
                    common.settings.clock.set_cluster_time(time);
                }
                // The answer may have taken a while, and the controller counts from its question.
                heard = sent;
                common.confirm_membership(sent);
                if told == Heard::Unconfirmed(slot) {
                    common.parts.set_unfenced_until(sent);
                }
                common.parts.set_down_broker(None);
                if slot > follower.next() {
                    advance(common, &mut follower, Some(slot), heard).await?;
                } else {
                    common.idle_heartbeat.notify_waiters();
                }
                seen = follower.next();
                let is_recent = common.env.clock.monotonic() < heard + CUT_OFF;
                if common.parts.is_cut_off() && slot <= seen && is_recent {
                    common.sees_again().await;
                }
                continue;
            }
            // It has left, and answers the last requests of its clients.
            Ok(HeartbeatResponse { heard: Heard::Unknown, .. }) if common.has_left() => {}
            Ok(HeartbeatResponse { heard: Heard::Unknown, .. }) => {
                // It was fenced: others have its shards, or are about to.
                common.parts.set_cut_off(true);
                common.host.close().await;
                let is_registered =
                    common.stores.answer().await && register_again(common, controller).await?;
                heard = common.env.clock.monotonic();
                if !is_registered {
                    advance(common, &mut follower, None, heard).await?;
                }
                continue;
            }
            Err(_) => {}
        }
        if now > heard + CUT_OFF {
            common.parts.set_cut_off(true);
        }
        let is_closed = match controller.and_then(|id| follower.machine().broker(id)) {
            Some(known) => common.is_closed(&known.registration).await,
            None => false,
        };
        common.parts.set_down_broker(controller.filter(|_| is_closed));
        // Another broker may be the controller by now.
        let is_read = advance(common, &mut follower, None, heard).await?;
        // What was read may have been written just now, however long the read took.
        let read_at = common.env.clock.monotonic();
        if follower.machine().controller().filter(|id| *id != common.id) != controller {
            heard = read_at;
        }
        let patience = match follower.machine().broker(common.id) {
            None => PATIENCE_FORGOTTEN,
            Some(own) if !own.is_live() && common.unconfirmed() + PATIENCE > ABSENT => PATIENCE_FORGOTTEN,
            Some(_) if is_closed => PATIENCE_CLOSED,
            Some(_) => PATIENCE,
        };
        // A takeover shows in the store after about three such reads.
        let takeover = TAKEOVER_MAX.min(3 * read_at.saturating_sub(now));
        let patience = patience + TURN.max(takeover) * turn(common, follower.machine(), controller);
        if now > heard + patience && !common.has_left() {
            if planted(Bug::SeizeMetadata) {
                return take_over(common, controller, None).await;
            }
            if follower.next() != seen {
                // Shard 0 moves: there is a controller, and this broker is cut off from it.
                (seen, heard) = (follower.next(), read_at);
                if common.unconfirmed() > READ_MAX && lines.allows(now) {
                    let known = controller.and_then(|id| follower.machine().broker(id));
                    tracing::warn!(
                        controller,
                        address = known.map(|known| known.registration.peer.as_str()),
                        "the controller is alive but unreachable, so this broker serves nothing; check the network, and \
                         the controller's peer.host and peer.listen"
                    );
                }
            } else if is_read && now >= next_election {
                // The controller may have written something since, or another broker is faster.
                let cluster = take_over(common, controller, Some(seen)).await?;
                if matches!(cluster.state(), ShardState::Serving(_)) {
                    return Ok(cluster);
                }
                next_election = backoff(&common.env, now);
            }
        }
        sleep(BACKOFF.initial()).await;
    }
}

/// How many others have their turn first.
fn turn(common: &Common, cluster: &Cluster, controller: Option<BrokerId>) -> u32 {
    let others = cluster.brokers().filter(|broker| {
        let id = broker.registration.id;
        broker.status == BrokerStatus::Live && Some(id) != controller && id < common.id
    });
    others.count() as u32
}

/// Reads what is new, up to `end` if that is known. Meanwhile nobody is heard. Whether it could be read; an error if this
/// broker will never be able to.
async fn advance(
    common: &Common,
    follower: &mut Follower<Cluster>,
    end: Option<Slot>,
    heard: Duration,
) -> Result<bool, FatalError> {
    let before = follower.next();
    let patience = (heard + CUT_OFF).saturating_sub(common.env.clock.monotonic());
    let read = {
        let mut read = pin!(async {
            match end {
                Some(end) => follower.advance_to(end).await,
                None => follower.advance().await,
            }
        });
        match timeout(patience, &mut read).await {
            Ok(read) => Some(read),
            Err(_) => {
                common.parts.set_cut_off(true);
                // A connection to the store may hang for long, and the controller has to be heard.
                timeout(READ_MAX, read).await.ok()
            }
        }
    };
    let is_read = match read {
        Some(Ok(())) => true,
        Some(Err(error)) if error.is_newer() => return Err(FatalError::Unreadable(error)),
        Some(Err(error)) => {
            tracing::warn!(%error, "the cluster's metadata can't be read; trying again");
            sleep(BACKOFF.initial()).await;
            false
        }
        None => false,
    };
    if follower.next() != before {
        follower.machine().check_support(&common.registration).map_err(FatalError::Unsupported)?;
        common.parts.image.publish(Arc::new(follower.machine().clone()));
    }
    Ok(is_read)
}

/// Whether the controller has registered this broker again.
async fn register_again(common: &Common, controller: Option<BrokerId>) -> Result<bool, FatalError> {
    let Some(controller) = controller else { return Ok(false) };
    match common.call(Register, controller, &common.registration, HEARTBEAT_MAX).await {
        Ok(Err(IdTaken { peer })) => Err(FatalError::IdTaken { id: common.id, peer }),
        Ok(Ok(_)) => Ok(true),
        // What failed is tried after the next heartbeat.
        Err(_) => Ok(false),
    }
}

/// Takes shard 0 over from a controller that does not answer, or asked for it. Another broker may have it again right away. `only_at`:
/// only if nothing was written there since.
async fn take_over(
    common: &Common,
    last: Option<BrokerId>,
    only_at: Option<Slot>,
) -> Result<Shard<Cluster>, FatalError> {
    let store = common.stores.meta(ShardId::CLUSTER).await?;
    let config = ShardConfig { only_at, ..common.host.shard_config(ShardId::CLUSTER, Epoch(0)) };
    let cluster = Shard::start(common.env.clone(), store, config, common.parts.image.view());
    if cluster.ready().await.is_err() {
        return match cluster.state() {
            ShardState::Halted(halt) => Err(FatalError::Halted(halt)),
            _ => Ok(cluster),
        };
    }
    let image = common.parts.image.load();
    if let Err(why) = image.check_support(&common.registration) {
        cluster.stop().await;
        return Err(FatalError::Unsupported(why));
    }
    let last = last.and_then(|id| image.broker(id)).filter(|broker| broker.is_live());
    let fence = last.map(|broker| Command::SetBrokerStatus {
        id: broker.registration.id,
        incarnation: broker.registration.incarnation,
        status: BrokerStatus::Fenced,
    });
    let register = Command::Register(common.registration.clone());
    let commands = fence.into_iter().chain([register, lead(&common.env, common.id)]).collect();
    match cluster.submit(commands, Ack::Durable).await {
        Ok(_) => tracing::info!("this broker is the controller now"),
        Err(error) => tracing::info!(%error, "another broker took the metadata over at the same time"),
    }
    Ok(cluster)
}
