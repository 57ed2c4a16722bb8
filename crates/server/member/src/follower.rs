//! The follower role: a broker sends heartbeats to the controller, replays the cluster's metadata, and finds or becomes the next
//! controller.

use std::{pin::pin, sync::Arc, time::Duration};

use klamm_cluster::{BrokerStatus, Cluster, Command, IdTaken, ShardRole};
use klamm_env::{Backoff, LogLimit};
use klamm_model::{BrokerId, Epoch, ShardId, Slot};
use klamm_peer::{PeerError, Unreachable};
use klamm_shard::{Ack, Follower, Shard, ShardConfig, ShardState};
use tokio::time::{sleep, timeout};

use crate::{
    calls::{HeartbeatResponse, HeartbeatStatus, Register},
    common::MemberContext,
    election::{Action, ELECTION_TIMEOUT, Election, Event, Mandate, Membership, Silence},
    error::FatalError,
    heartbeats::{self, HEARTBEAT_TIMEOUT},
    joining::{next_election_time, set_controller_commands},
    timing::{KEEPALIVE_INTERVAL, PERIOD},
};

/// After this long without a heartbeat response, the broker considers itself cut off, because its shards may have been reassigned.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);
/// How much longer a read of the metadata may take after the broker has marked itself as cut off.
const CUT_OFF_READ_TIMEOUT: Duration = Duration::from_secs(8);
/// How long clients are kept away from a controller that does not respond. If it has no successor by then, this broker is probably the one
/// that is cut off, and clients may well reach the controller.
const FAILOVER_WAIT_MAX: Duration = Duration::from_secs(10);
/// The delay after a call that failed.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));
/// The delay after a call that failed shortly after a crash, when a new controller is imminent.
const FAILOVER_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(20));

/// How often a fenced broker that may not register yet reads the metadata, which it still serves to clients.
const FENCED_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Follows the controller until this broker takes shard 0 over, or can't stay in the cluster.
pub(crate) async fn run(
    common: &MemberContext,
    mut follower: Follower<Cluster>,
) -> Result<Shard<Cluster>, FatalError> {
    let mut election =
        Election::new(common.settings.fencing_timeout, common.env.clock.monotonic(), follower.next());
    let (mut crashes, log_limit) = (common.crashes.subscribe(), LogLimit::once_per_minute());
    common.heartbeats.lock().acknowledged = None;
    loop {
        let controller = follower.machine().controller().filter(|id| *id != common.id);
        let (sent, last_contact) = (common.env.clock.monotonic(), election.last_contact());
        common.heartbeats.lock().next = follower.next();
        let request = async {
            let no_controller = Err(PeerError::NotSent(Unreachable::NoController));
            let Some(id) = controller else { return no_controller };
            tokio::select! { biased;
                response = heartbeats::send(common, id) => response,
                () = wait_until_deposed(common, id, last_contact) => no_controller,
            }
        };
        let response = tokio::select! { biased;
            () = common.succeed.notified(), if !common.has_left() => return take_over_metadata_shard(common, controller, Mandate::Requested).await,
            response = request => response,
        };
        let now = common.env.clock.monotonic();
        let awaits_failover = response.is_err() && common.time_since_confirmed() < FAILOVER_WAIT_MAX;
        common.local_shards.set_unresponsive_controller(controller.filter(|_| awaits_failover));
        match response {
            Ok(HeartbeatResponse {
                status: status @ (HeartbeatStatus::State(slot) | HeartbeatStatus::Unconfirmed(slot)),
                time,
            }) => {
                // The time in a response is stale if this process was paused meanwhile.
                if now <= sent + HEARTBEAT_TIMEOUT {
                    common.settings.clock.set_cluster_time(time);
                }
                // The response may have been delayed, and the controller's timeout runs from the request, so count from the time of
                // sending.
                common.confirm_membership(sent);
                if status == HeartbeatStatus::Unconfirmed(slot) {
                    common.local_shards.set_unfenced_until(sent);
                }
                catch_up(common, &mut follower, slot, sent).await?;
                election.step(Event::Contact { at: sent, end: follower.next() });
                continue;
            }
            // This broker has left the cluster, and is only finishing its clients' last requests.
            Ok(HeartbeatResponse { status: HeartbeatStatus::Unknown, .. }) if common.has_left() => {}
            Ok(HeartbeatResponse { status: HeartbeatStatus::Unknown, .. }) => {
                // This broker was fenced, so other brokers have its shards or are about to get them.
                common.local_shards.set_cut_off(true);
                common.standing.lock().on_fenced(now);
                heartbeats::during(common, common.host.close()).await;
                let is_read = replay_metadata(common, &mut follower, None, now).await?;
                let may_register = is_read && common.standing.lock().may_register(follower.machine());
                if !(may_register && register_again(common, controller).await?) {
                    sleep(FENCED_POLL_INTERVAL).await;
                }
                election.step(Event::Contact { at: common.env.clock.monotonic(), end: follower.next() });
                continue;
            }
            Err(_) => {}
        }
        let silence = observe_silence(common, &mut follower, controller, last_contact, now).await?;
        match election.step(Event::Silence(silence)) {
            Action::TakeOver(mandate) => {
                let cluster = take_over_metadata_shard(common, controller, mandate).await?;
                // A vacancy is missed if the controller has written since, or if another broker is faster.
                if !matches!(mandate, Mandate::Vacant(_)) || matches!(cluster.state(), ShardState::Serving(_))
                {
                    return Ok(cluster);
                }
                election.step(Event::Defeat { retry_at: next_election_time(&common.env, now) });
            }
            Action::ReportCutOff
                if silence.unconfirmed_for > CUT_OFF_READ_TIMEOUT && log_limit.allows(now) =>
            {
                let broker = controller.and_then(|id| follower.machine().broker(id));
                tracing::warn!(
                    controller,
                    address = broker.map(|broker| broker.registration.peer.as_str()),
                    "the controller is alive but unreachable, so this broker serves nothing; check the network, and \
                     the controller's peer.host and peer.listen"
                );
            }
            Action::ReportCutOff | Action::Wait => {}
        }
        let backoff = if common.is_failing_over() { FAILOVER_BACKOFF } else { BACKOFF };
        let _ = timeout(backoff.initial(), crashes.changed()).await;
    }
}

/// Replays the metadata up to the `end` that the controller has named in its response to the heartbeat `sent`, and resumes serving.
async fn catch_up(
    common: &MemberContext,
    follower: &mut Follower<Cluster>,
    end: Slot,
    sent: Duration,
) -> Result<(), FatalError> {
    common.local_shards.set_down_broker(None);
    if end > follower.next() {
        replay_metadata(common, follower, Some(end), sent).await?;
    } else {
        *common.reads_metadata_since.lock() = None;
        common.idle_heartbeat.notify_waiters();
    }
    let is_recent = common.env.clock.monotonic() < sent + CUT_OFF_AFTER;
    if common.local_shards.is_cut_off() && end <= follower.next() && is_recent {
        heartbeats::during(common, common.resume_serving()).await;
    }
    Ok(())
}

/// Probes a controller that has not responded, and reads the metadata from the store, because another broker may be the controller by now.
async fn observe_silence(
    common: &MemberContext,
    follower: &mut Follower<Cluster>,
    controller: Option<BrokerId>,
    last_contact: Duration,
    failed_at: Duration,
) -> Result<Silence, FatalError> {
    if failed_at > last_contact + CUT_OFF_AFTER {
        common.local_shards.set_cut_off(true);
    }
    let is_port_closed = match controller.and_then(|id| follower.machine().broker(id)) {
        Some(broker) => common.refuses_connections(&broker.registration).await,
        None => false,
    };
    common.local_shards.set_down_broker(controller.filter(|_| is_port_closed));
    let is_read = replay_metadata(common, follower, None, last_contact).await?;
    let (read_at, cluster) = (common.env.clock.monotonic(), follower.machine());
    let rank = election_rank(common, cluster, controller);
    let has_resigned =
        controller.is_some_and(|id| common.standing.lock().has_resigned(id, last_contact, read_at));
    let is_outvoted = controller.is_some_and(|id| common.standing.lock().outvotes(cluster, id, read_at));
    Ok(Silence {
        failed_at,
        read_at,
        is_read,
        end: follower.next(),
        has_new_controller: cluster.controller().filter(|id| *id != common.id) != controller,
        is_port_closed,
        is_successor: cluster.controller() == controller
            && (is_port_closed && common.should_succeed(cluster) || has_resigned && rank == 0),
        is_outvoted,
        membership: match cluster.broker(common.id) {
            _ if common.has_left() => Membership::Left,
            Some(own) if own.is_live() => Membership::Live,
            Some(_) => Membership::Fenced,
            None => Membership::Unregistered,
        },
        unconfirmed_for: common.time_since_confirmed(),
        is_withdrawn: common.is_withdrawn(),
        rank,
    })
}

/// Completes when a heartbeat is overdue, and the controller has resigned or is silent. Waiting for the timeout would delay its succession.
async fn wait_until_deposed(common: &MemberContext, controller: BrokerId, last_contact: Duration) {
    let is_deposed = |now| {
        let standing = common.standing.lock();
        standing.has_resigned(controller, last_contact, now) || standing.has_fallen_silent(controller, now)
    };
    sleep(PERIOD + BACKOFF.initial()).await;
    while !is_deposed(common.env.clock.monotonic()) {
        sleep(BACKOFF.initial()).await;
    }
}

/// Returns the number of serving brokers that are ahead of this one in the election order.
fn election_rank(common: &MemberContext, cluster: &Cluster, controller: Option<BrokerId>) -> u32 {
    let serving = common.standing.lock().serving(common.env.clock.monotonic());
    let others = cluster.brokers().filter(|broker| {
        let id = broker.registration.id;
        broker.status != BrokerStatus::Leaving
            && serving.contains(&id)
            && Some(id) != controller
            && id < common.id
    });
    others.count() as u32
}

/// Replays new metadata entries, up to `end` if that is known. Returns whether the read succeeded, or an
/// error if this broker will never be able to read the metadata.
async fn replay_metadata(
    common: &MemberContext,
    follower: &mut Follower<Cluster>,
    end: Option<Slot>,
    last_contact: Duration,
) -> Result<bool, FatalError> {
    let before = follower.next();
    common.reads_metadata_since.lock().get_or_insert(common.env.clock.monotonic());
    let until_cut_off = (last_contact + CUT_OFF_AFTER).saturating_sub(common.env.clock.monotonic());
    let read = {
        let mut read = pin!(heartbeats::during(common, async {
            match end {
                Some(end) => follower.advance_to(end).await,
                None => follower.advance().await,
            }
        }));
        match timeout(until_cut_off, &mut read).await {
            Ok(read) => Some(read),
            Err(_) => {
                common.local_shards.set_cut_off(true);
                // A connection to the store may hang for a long time, and a new one may work.
                timeout(CUT_OFF_READ_TIMEOUT, read).await.ok()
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
    if is_read {
        *common.reads_metadata_since.lock() = None;
    }
    if follower.next() != before {
        follower.machine().check_level_support(&common.registration).map_err(FatalError::Unsupported)?;
        common.local_shards.image.publish(Arc::new(follower.machine().clone()));
    }
    Ok(is_read)
}

/// Registers this broker again after it was fenced. Returns whether the controller accepted it.
async fn register_again(common: &MemberContext, controller: Option<BrokerId>) -> Result<bool, FatalError> {
    let Some(controller) = controller else { return Ok(false) };
    match common.call(Register, controller, &common.registration, HEARTBEAT_TIMEOUT).await {
        Ok(Err(IdTaken { peer })) => Err(FatalError::IdTaken { id: common.id, peer }),
        Ok(Ok(_)) => Ok(true),
        // The registration is retried after the next heartbeat.
        Err(_) => Ok(false),
    }
}

/// Takes shard 0 over from this broker itself, which moves its journal to the journal store.
pub(crate) async fn retake_metadata_shard(common: &MemberContext) -> Result<Shard<Cluster>, FatalError> {
    take_over_metadata_shard(common, None, Mandate::Requested).await
}

/// Takes shard 0 over from a controller that is unresponsive or has asked for it. Another broker may take it over again right away.
async fn take_over_metadata_shard(
    common: &MemberContext,
    previous: Option<BrokerId>,
    mandate: Mandate,
) -> Result<Shard<Cluster>, FatalError> {
    let store = common.stores.meta(ShardId::CLUSTER).await?;
    let only_at = if let Mandate::Vacant(end) = mandate { Some(end) } else { None };
    let policy = common.stores.journal_policy(&common.local_shards.image.load(), ShardRole::Groups);
    let above = policy.map_or(Epoch(0), |policy| policy.epoch_above);
    let config = ShardConfig { only_at, ..common.host.shard_config(ShardId::CLUSTER, above) };
    let cluster = Shard::start(common.env.clone(), store, config, common.local_shards.image.view());
    if cluster.ready().await.is_err() {
        return match cluster.state() {
            ShardState::Halted(halt) => Err(FatalError::Halted(halt)),
            _ => Ok(cluster),
        };
    }
    let image = common.local_shards.image.load();
    if let Err(unsupported) = image.check_level_support(&common.registration) {
        cluster.stop().await;
        return Err(FatalError::Unsupported(unsupported));
    }
    if mandate == Mandate::Outvoted {
        outlast_leases(common, &cluster).await;
    }
    let previous = previous.and_then(|id| image.broker(id)).filter(|broker| broker.is_live());
    let fence = previous.map(|broker| Command::SetBrokerStatus {
        id: broker.registration.id,
        incarnation: broker.registration.incarnation,
        status: BrokerStatus::Fenced,
    });
    let register = Command::Register(common.registration.clone());
    let commands = fence
        .into_iter()
        .chain([register])
        .chain(set_controller_commands(&common.env, &*common.stores, common.id))
        .collect();
    match cluster.submit(commands, Ack::Durable).await {
        Ok(_) => tracing::info!("this broker is the controller now"),
        Err(error) => tracing::info!(%error, "another broker took the metadata over at the same time"),
    }
    Ok(cluster)
}

/// Waits until a controller that was still writing has noticed its replacement, or its leases have expired. Keepalives hold other
/// candidates off.
async fn outlast_leases(common: &MemberContext, cluster: &Shard<Cluster>) {
    let end = common.env.clock.monotonic() + ELECTION_TIMEOUT;
    while let Some(left) = end.checked_sub(common.env.clock.monotonic()).filter(|left| !left.is_zero()) {
        let _ = tokio::join!(
            cluster.submit_one(Command::ControllerHeartbeat),
            sleep(left.min(KEEPALIVE_INTERVAL))
        );
    }
}
