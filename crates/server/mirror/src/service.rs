//! Handles the calls of the private mirror API, and runs this broker's tasks for the cluster's mirrors.

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use klamm_api::mirror::{Failure, FailureKind, MirrorState, Request, check_name};
use klamm_broker::{
    Broker, IN_PROCESS_ADDRESS, Principal,
    mirror::{self, Caller, Host, TopicMetrics},
};
use klamm_client::{Client, Options};
use klamm_cluster::{MirrorPhase, MirrorSettings};
use klamm_env::Env;
use klamm_model::PartitionId;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;

use crate::{
    control::MirrorController,
    copy::Copier,
    peer::{EndOffsets, PeerCall},
    source::{self, TokenProvider},
    stored::StoredMirror,
    sync::summarize_names,
    task::ScopedTask,
};

/// The interval at which tasks are reconciled while mirrors exist. Change notifications are not enough, because a broker becomes the
/// controller only some time after the metadata changes.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of a request to this cluster.
const TARGET_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The handle of a broker's mirror service. Dropping it stops all mirror tasks.
pub struct Mirroring {
    service: Arc<Service>,
    _task: ScopedTask,
}

impl Mirroring {
    /// Starts the service, which runs the cluster's current and future mirrors on this broker.
    pub fn start(broker: Arc<Broker>, env: Env, tokens: Arc<dyn TokenProvider>) -> Self {
        let options = Options {
            bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
            client_id: klamm_api::mirror::CLIENT_ID.to_owned(),
            timeout: TARGET_REQUEST_TIMEOUT,
            ..Options::default()
        };
        let target =
            Client::new(broker.in_process_env(Principal::program(), Ipv4Addr::LOCALHOST.into()), options);
        let service = Arc::new(Service {
            host: Host::new(broker),
            env,
            tokens,
            target,
            copiers: Mutex::default(),
            controls: Mutex::default(),
        });
        Self { _task: ScopedTask::spawn(Arc::clone(&service).run()), service }
    }

    /// Returns the handler of the calls about mirrors, which is alive as long as `self`.
    pub fn service(&self) -> Weak<dyn mirror::Service> {
        Arc::<Service>::downgrade(&self.service)
    }
}

impl Drop for Mirroring {
    fn drop(&mut self) {
        self.service.copiers.lock().clear();
        self.service.controls.lock().clear();
    }
}

/// A mirror's settings, and this broker's copy task for them. The task is None unless the mirror is running.
type CopierEntry = (MirrorSettings, Option<(Arc<Copier>, ScopedTask)>);
/// The controller's state for a mirror, and its background task if the mirror exists.
type ControllerEntry = (Arc<MirrorController>, Option<ScopedTask>);

struct Service {
    host: Host,
    env: Env,
    tokens: Arc<dyn TokenProvider>,
    /// A client of this cluster with all permissions.
    target: Client,
    copiers: Mutex<BTreeMap<String, CopierEntry>>,
    /// Empty unless this broker is the controller.
    controls: Mutex<BTreeMap<String, ControllerEntry>>,
}

fn json(value: impl Serialize) -> Value {
    serde_json::to_value(value).expect("responses are JSON")
}

impl Service {
    async fn run(self: Arc<Self>) {
        let mut changes = self.host.changes();
        loop {
            let has_mirrors = self.reconcile();
            tokio::select! { biased;
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RECONCILE_INTERVAL), if has_mirrors => {}
            }
        }
    }

    /// Starts and stops tasks to match the mirrors in the cluster's metadata. Returns whether there are any mirrors.
    fn reconcile(&self) -> bool {
        let image = self.host.image();
        let mirrors = image.mirrors();
        let paused = Vec::from_iter(mirrors.keys().filter(|name| self.is_paused(name)));
        let mut copiers = self.copiers.lock();
        copiers.retain(|name, (settings, _)| {
            !paused.contains(&name) && mirrors.get(name).is_some_and(|mirror| mirror.settings == *settings)
        });
        for (name, mirror) in mirrors {
            if !copiers.contains_key(name) && !paused.contains(&name) {
                let copier = self.start_copier_if_running(name).unwrap_or_else(|failure| {
                    tracing::error!(
                        mirror = name,
                        error = failure.message,
                        "this broker can't copy for a mirror"
                    );
                    None
                });
                copiers.insert(name.clone(), (mirror.settings.clone(), copier));
            }
        }
        let is_controller = self.host.is_controller();
        self.controls.lock().retain(|name, (control, task)| {
            task.take_if(|_| !mirrors.contains_key(name));
            // Keep an entry without a task while an API call holds it: that call may be about to start the mirror.
            is_controller && (task.is_some() || Arc::strong_count(control) > 1)
        });
        for name in mirrors.keys().filter(|_| is_controller) {
            let control = self.get_or_create_control(name);
            if let Some((_, task @ None)) = self.controls.lock().get_mut(name) {
                *task = Some(ScopedTask::spawn(control.run()));
            }
        }
        !mirrors.is_empty()
    }

    fn is_paused(&self, name: &str) -> bool {
        StoredMirror::find(&self.host.image(), name).is_ok_and(|(_, stored)| {
            stored.state == MirrorState::Running && stored.authorize_owner(self.host.broker()).is_err()
        })
    }

    fn start_copier_if_running(&self, name: &str) -> Result<Option<(Arc<Copier>, ScopedTask)>, Failure> {
        let (_, stored) = StoredMirror::find(&self.host.image(), name)?;
        if stored.state != MirrorState::Running {
            return Ok(None);
        }
        let source = source::client(&self.env, &*self.tokens, &stored.settings.source)
            .map_err(|reason| FailureKind::Invalid.because(reason))?;
        Ok(Some(Copier::start(name, self.host.clone(), source, &stored)))
    }

    fn get_or_create_control(&self, name: &str) -> Arc<MirrorController> {
        let new = || {
            let (env, tokens) = (self.env.clone(), Arc::clone(&self.tokens));
            (Arc::new(MirrorController::new(name, self.host.clone(), env, tokens, &self.target)), None)
        };
        let mut controls = self.controls.lock();
        // Evict the entries left by finished calls that named a mirror that does not exist.
        controls.retain(|_, (control, task)| task.is_some() || Arc::strong_count(control) > 1);
        Arc::clone(&controls.entry(name.to_owned()).or_insert_with(new).0)
    }

    fn require_controller(&self) -> Result<(), Failure> {
        self.host
            .is_controller()
            .then_some(())
            .ok_or_else(|| FailureKind::Unavailable.because("the controller is changing"))
    }

    fn control(&self, name: &str) -> Result<Arc<MirrorController>, Failure> {
        check_name(name).map_err(|reason| FailureKind::Invalid.because(reason))?;
        self.require_controller().map(|()| self.get_or_create_control(name))
    }

    async fn call(&self, caller: &Caller, request: &[u8]) -> Result<Value, Failure> {
        // Discard the parser's error, because it could quote a secret.
        let malformed =
            |_| FailureKind::Invalid.because("this broker does not know the call about mirrors; upgrade it");
        let request: Request = serde_json::from_slice(request).map_err(malformed)?;
        if !request.is_read_only() && !caller.may_change {
            return Err(
                FailureKind::Denied.because("the call was declared read-only, but would change a mirror")
            );
        }
        let audit = |change, name: &str, detail: &str| self.host.audit(caller, change, name, detail);
        Ok(match request {
            Request::Start { name, settings, dry_run } => {
                let source = settings.source.bootstrap.join(",");
                let owner = self.host.broker().access.new_owner(&caller.principal, caller.address.ip());
                let plan = Box::pin(self.control(&name)?.start(*settings, owner, dry_run)).await?;
                if !dry_run {
                    audit("started", &name, &source);
                }
                json(plan)
            }
            Request::List => {
                self.require_controller()?;
                let controls: Vec<_> =
                    self.host.image().mirrors().keys().map(|name| self.get_or_create_control(name)).collect();
                let mut all = join_all(controls.iter().map(|control| control.status())).await;
                all.retain(|status| {
                    !status.as_ref().is_err_and(|failure| failure.kind == FailureKind::NotFound)
                });
                json(all.into_iter().collect::<Result<Vec<_>, _>>()?)
            }
            Request::Status { name } => json(self.control(&name)?.status().await?),
            Request::Verify { name, topics, accept } => {
                json(Box::pin(self.control(&name)?.verify(&topics, &accept)).await?)
            }
            Request::Verification { name } => json(self.control(&name)?.verification()?),
            Request::Promote { name, topics, force, accept } => {
                let promotion = Box::pin(self.control(&name)?.promote(&topics, &accept, force)).await?;
                if promotion.obstacles.is_empty() {
                    let mut detail = summarize_names(&promotion.promoted);
                    if !promotion.accepted.is_empty() {
                        detail = format!("{detail}; accepted: {}", summarize_names(&accept));
                    }
                    audit(if force { "promoted by force" } else { "promoted" }, &name, &detail);
                }
                json(promotion)
            }
            Request::Stop { name } => {
                let read_only = Box::pin(self.control(&name)?.stop()).await?;
                audit(if read_only.is_empty() { "removed" } else { "stopped" }, &name, "");
                json(read_only)
            }
            Request::Peer(call) => {
                self.handle_peer_call(serde_json::from_value(call).map_err(malformed)?).await
            }
        })
    }

    async fn handle_peer_call(&self, call: PeerCall) -> Value {
        let copier = |name: &str| Some(Arc::clone(&self.copiers.lock().get(name)?.1.as_ref()?.0));
        match call {
            PeerCall::Poll { mirror, share } => {
                let copier = copier(&mirror);
                copier.iter().zip(share).for_each(|(copier, share)| copier.throttle.set_rate(share));
                json(copier.map(|copier| copier.progress.report(&self.host)).unwrap_or_default())
            }
            PeerCall::SourceEnds { mirror } => json(
                copier(&mirror)
                    .map(|copier| copier.progress.source_end_offsets(&self.host))
                    .unwrap_or_default(),
            ),
            PeerCall::Seal { mirror } => json(self.seal(&mirror).await),
        }
    }

    /// Seals the partitions that this broker leads, for the topics that its metadata marks as being promoted. Partitions that fail to seal
    /// are omitted from the result.
    async fn seal(&self, mirror: &str) -> EndOffsets {
        let (image, mut partitions) = (self.host.image(), Vec::new());
        for (name, topic) in image.mirrors().get(mirror).into_iter().flat_map(|mirror| &mirror.topics) {
            let count = image
                .topic(topic.id)
                .filter(|_| topic.phase == MirrorPhase::Promoting)
                .map_or(0, |topic| topic.partitions.len());
            partitions.extend((0..count as i32).map(|index| (name, PartitionId { topic: topic.id, index })));
        }
        let mut ends = EndOffsets::new();
        for chunk in partitions.chunks(256) {
            for ((name, id), end) in
                chunk.iter().zip(join_all(chunk.iter().map(|(_, id)| self.host.seal(*id))).await)
            {
                ends.entry(String::clone(name)).or_default().extend(end.ok().map(|end| (id.index, end)));
            }
        }
        ends
    }
}

#[async_trait]
impl mirror::Service for Service {
    async fn respond(self: Arc<Self>, caller: Caller, request: Bytes) -> Vec<u8> {
        serde_json::to_vec(&self.call(&caller, &request).await).expect("responses are JSON")
    }

    fn metrics(&self) -> Vec<TopicMetrics> {
        let (image, mut all) = (self.host.image(), Vec::new());
        for (mirror, (_, copying)) in self.copiers.lock().iter() {
            let Some((copier, _)) = copying else { continue };
            for (topic, report) in copier.progress.report(&self.host).topics {
                let is_stalled = report.error.is_some() || report.failure.is_some();
                all.push(TopicMetrics {
                    mirror: mirror.clone(),
                    topic,
                    lag: report.lag,
                    copied_bytes: report.copied_bytes,
                    is_stalled,
                });
            }
        }
        for (mirror, stored) in image.mirrors() {
            let is_paused = self.is_paused(mirror);
            let is_copying = self.copiers.lock().get(mirror).is_some_and(|(_, copier)| copier.is_some());
            let is_stalled = |phase: &MirrorPhase| match phase {
                MirrorPhase::Failed(_) => is_copying || is_paused,
                phase => is_paused && *phase != MirrorPhase::Promoted,
            };
            for (topic, entry) in stored.topics.iter().filter(|(_, entry)| is_stalled(&entry.phase)) {
                let is_listed = all.iter().any(|known| known.mirror == *mirror && known.topic == *topic);
                if !is_listed && self.host.offsets(PartitionId { topic: entry.id, index: 0 }).is_some() {
                    all.push(TopicMetrics {
                        mirror: mirror.clone(),
                        topic: topic.clone(),
                        lag: 0,
                        copied_bytes: 0,
                        is_stalled: true,
                    });
                }
            }
        }
        all
    }
}
