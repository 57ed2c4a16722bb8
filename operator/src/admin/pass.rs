//! One reconciliation pass over a cluster's users, roles and topics.
//!
//! Invariant: resources are listed from the API server, not from a cache, because the pass may delete a topic, user or role that no
//! resource claims.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kube::ResourceExt;
use kube::api::ListParams;
use kube::runtime::events::EventType;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use super::triggers::{ClusterKey, ReconcileTrigger};
use crate::access::{ObservedPrincipals, PrincipalResource};
use crate::cluster::KlammCluster;
use crate::cluster::connection::connect;
use crate::context::Context;
use crate::managed::{
    ManagedNamesLedger, ManagedResource, NotReadyReason, StatusReporter, is_namespace_deleted,
    managing_resource_by_name,
};
use crate::rest::RestClient;
use crate::role::KlammRole;
use crate::topic::{self, DeleteOutcome, DeletionDecision, DeletionPolicy, KlammTopic};
use crate::user::KlammUser;

/// A deleted resource can vanish from a list before the watch reports the deletion. After this time, the watch event is assumed lost.
const WATCH_LAG_MAX: Duration = Duration::from_secs(10);

/// The work queued for a pass. A pass also always reconciles every resource that is not ready.
#[derive(Default)]
pub struct PendingWork {
    pub is_resync: bool,
    /// The UIDs of the resources that have changed.
    changed_uids: BTreeSet<String>,
    /// The final states of deleted KlammTopics, by topic name.
    deleted_topics: BTreeMap<String, Vec<KlammTopic>>,
    /// The time at which each topic in the ledger was first found without a KlammTopic.
    unclaimed_since: BTreeMap<String, Instant>,
}

impl PendingWork {
    pub fn add(&mut self, trigger: ReconcileTrigger) {
        match trigger {
            ReconcileTrigger::Changed(uid) => drop(self.changed_uids.insert(uid)),
            ReconcileTrigger::TopicDeleted(topic) => {
                self.deleted_topics.entry(topic.claimed_name().to_owned()).or_default().push(*topic);
            }
            ReconcileTrigger::Other => {}
        }
    }

    /// Requeues the work that a pass did not finish.
    pub fn requeue(&mut self, remaining: Self) {
        self.is_resync |= remaining.is_resync;
        self.changed_uids.extend(remaining.changed_uids);
        self.unclaimed_since = remaining.unclaimed_since;
        for (name, resources) in remaining.deleted_topics {
            self.deleted_topics.entry(name).or_default().extend(resources);
        }
    }

    fn should_reconcile(&self, resource: &impl ManagedResource) -> bool {
        let is_changed = resource.uid().is_some_and(|uid| self.changed_uids.contains(&uid));
        resource.meta().deletion_timestamp.is_none() && (self.is_resync || is_changed || !resource.is_ready())
    }
}

pub struct PassOutcome {
    pub key: ClusterKey,
    pub remaining: PendingWork,
    /// True if the pass started a resync. An unfinished resync is still flagged in `remaining`.
    pub started_resync: bool,
    pub needs_retry: bool,
    /// True if the cluster needs no further pass, not even a resync, until the next trigger.
    pub is_idle: bool,
}

struct ReconcilePass<'a> {
    context: &'a Context,
    cluster: Option<KlammCluster>,
    rest: Result<RestClient, NotReadyReason>,
    ledger: ManagedNamesLedger,
    work: &'a mut PendingWork,
    needs_retry: bool,
    /// True if the pass may have deleted a password. The cluster then revokes the user, which removes it from its roles.
    has_revoked: bool,
}

pub async fn run(context: &Context, key: ClusterKey, mut work: PendingWork) -> PassOutcome {
    let started_resync = work.is_resync;
    let start = Instant::now();
    let result = reconcile(context, &key, &mut work).await;
    context.metrics().resource_passes.record(start.elapsed(), result.is_err());
    let (needs_retry, is_idle) = result.unwrap_or_else(|error| {
        if !is_namespace_deleted(&error) {
            tracing::warn!("topics, users and roles of {}/{}: {error}", key.namespace, key.name);
        }
        (true, false)
    });
    PassOutcome { key, remaining: work, started_resync, needs_retry, is_idle }
}

/// Reconciles the roles, users and topics of one cluster. Returns `(needs_retry, is_idle)`.
async fn reconcile(
    context: &Context,
    key: &ClusterKey,
    work: &mut PendingWork,
) -> kube::Result<(bool, bool)> {
    let cluster = context.api::<KlammCluster>(&key.namespace).get_opt(&key.name).await?;
    let users = list::<KlammUser>(context, key).await?;
    let roles = list::<KlammRole>(context, key).await?;
    let topics = list::<KlammTopic>(context, key).await?;
    let ledger = ManagedNamesLedger::load(context, &key.namespace, &key.name).await?;
    let has_resources = !users.is_empty() || !roles.is_empty() || !topics.is_empty();
    if !has_resources && ledger.is_empty() && work.deleted_topics.is_empty() {
        return Ok((false, true));
    }
    let rest = match cluster {
        Some(_) => connect_and_ping(context, key).await,
        None => Err(NotReadyReason::new(
            "ClusterNotFound",
            format!(
                "there is no KlammCluster {} in this namespace; create it, or check spec.cluster",
                key.name
            ),
        )),
    };
    let mut pass =
        ReconcilePass { context, cluster, rest, ledger, work, needs_retry: false, has_revoked: false };
    // Reconcile roles first, because a role may deny an operation that a new user's own ACLs allow.
    pass.reconcile_principals(&roles).await?;
    pass.reconcile_principals(&users).await?;
    pass.reconcile_topics(&topics).await?;
    pass.ledger.save().await?;
    // After a revocation, resync at once: the user may need a KlammRole's rights, or be restricted by its deny rules.
    (pass.work.is_resync, pass.work.changed_uids) = (pass.has_revoked, BTreeSet::new());
    Ok((pass.needs_retry || pass.has_revoked, !has_resources && pass.cluster.is_none()))
}

async fn list<K: ManagedResource>(context: &Context, key: &ClusterKey) -> kube::Result<Vec<K>> {
    let all = context.api::<K>(&key.namespace).list(&ListParams::default()).await?;
    Ok(all.into_iter().filter(|resource| resource.cluster() == key.name).collect())
}

async fn connect_and_ping(context: &Context, key: &ClusterKey) -> Result<RestClient, NotReadyReason> {
    let rest = connect(context, &key.namespace, &key.name).await.map_err(NotReadyReason::unavailable)?;
    ping(&rest).await?;
    Ok(rest)
}

async fn ping(rest: &RestClient) -> Result<(), NotReadyReason> {
    rest.get::<IgnoredAny>("/api/v1/cluster").await?;
    Ok(())
}

fn check_name_conflict<K: ManagedResource>(
    resource: &K,
    managers: &BTreeMap<&str, &K>,
) -> Result<(), NotReadyReason> {
    let (name, kind) = (resource.claimed_name(), K::kind(&()));
    let manager = managers[name].name_any();
    if manager == resource.name_any() {
        return Ok(());
    }
    let message =
        format!("the {kind} {manager} already manages {name}, so this one has no effect; delete one of them");
    Err(NotReadyReason::new("Conflict", message))
}

impl ReconcilePass<'_> {
    /// If the problem is temporary, schedules a retry and checks that the cluster is still reachable. Otherwise each remaining request of
    /// the pass could wait for a full timeout.
    async fn handle_problem(&mut self, problem: Option<NotReadyReason>) {
        if problem.is_some_and(|problem| problem.is_temporary) {
            self.needs_retry = true;
            if let Ok(rest) = &self.rest
                && let Err(problem) = ping(rest).await
            {
                self.rest = Err(problem);
            }
        }
    }

    /// Records an event on the KlammCluster, for a topic, user or role whose own resource was deleted.
    async fn record_cluster_event(&self, kind: EventType, reason: &str, note: &str) {
        if let Some(cluster) = &self.cluster {
            self.context.record_event(cluster, kind, reason, note).await;
        }
    }

    async fn load_principals<K: PrincipalResource>(&self) -> Result<ObservedPrincipals, NotReadyReason> {
        if self.cluster.as_ref().is_some_and(|cluster| !cluster.spec.authentication) {
            let message = format!(
                "the cluster does not ask clients who they are; {}s need a KlammCluster with spec.authentication",
                K::KIND_LABEL
            );
            return Err(NotReadyReason::new("AuthenticationDisabled", message));
        }
        let format_level = self.cluster.as_ref().and_then(|cluster| cluster.status.as_ref()?.format_level);
        K::load(self.rest.as_ref().map_err(Clone::clone)?, format_level).await
    }

    async fn reconcile_principals<K: PrincipalResource>(&mut self, resources: &[K]) -> kube::Result<()> {
        let managers = managing_resource_by_name(resources);
        let due: Vec<_> = resources.iter().filter(|resource| self.work.should_reconcile(*resource)).collect();
        let unclaimed =
            K::managed_names(&mut self.ledger).iter().filter(|name| !managers.contains_key(name.as_str()));
        let unclaimed: Vec<_> = unclaimed.cloned().collect();
        if due.is_empty() && unclaimed.is_empty() {
            return Ok(());
        }
        let access = self.load_principals::<K>().await;
        self.handle_problem(access.as_ref().err().cloned()).await;
        for name in unclaimed {
            let (Ok(rest), Ok(access)) = (&self.rest, &access) else { break };
            self.has_revoked |= access.mechanism_counts.contains_key(&name);
            let result = K::remove(rest, access, &name).await;
            match &result {
                Ok(()) => {
                    K::managed_names(&mut self.ledger).remove(&name);
                    let ((reason, removed), kind) = (K::REMOVAL_EVENT, K::kind(&()));
                    let note =
                        format!("removed the {removed}, ACLs and quotas of {name}, whose {kind} is gone");
                    self.record_cluster_event(EventType::Normal, reason, &note).await;
                }
                Err(problem) => {
                    tracing::warn!("can't remove the {} {name} yet: {}", K::KIND_LABEL, problem.message)
                }
            }
            self.handle_problem(result.err()).await;
        }
        for resource in due {
            let target = check_name_conflict(resource, &managers).and_then(|()| {
                let access = access.as_ref().map_err(Clone::clone)?;
                Ok((self.rest.as_ref().map_err(Clone::clone)?, access))
            });
            self.has_revoked |= target.as_ref().is_ok_and(|(_, access)| resource.deletes_password(access));
            let reporter = StatusReporter { context: self.context, resource };
            let problem = K::reconcile(&reporter, target, &mut self.ledger).await?;
            self.handle_problem(problem).await;
        }
        Ok(())
    }

    async fn reconcile_topics(&mut self, topics: &[KlammTopic]) -> kube::Result<()> {
        let managers = managing_resource_by_name(topics);
        self.work.deleted_topics.retain(|name, _| !managers.contains_key(name.as_str()));
        self.work.unclaimed_since.retain(|name, _| !managers.contains_key(name.as_str()));
        let mut unclaimed: BTreeSet<_> =
            self.ledger.topics.iter().chain(self.work.deleted_topics.keys()).cloned().collect();
        unclaimed.retain(|name| !managers.contains_key(name.as_str()));
        for name in unclaimed {
            match self.handle_unclaimed_topic(&name).await {
                Ok(true) => {
                    self.ledger.topics.remove(&name);
                    self.work.deleted_topics.remove(&name);
                    self.work.unclaimed_since.remove(&name);
                }
                Ok(false) => self.needs_retry = true,
                Err(problem) => self.handle_problem(Some(problem)).await,
            }
        }
        for (name, manager) in &managers {
            match manager.spec.deletion_policy {
                DeletionPolicy::Delete => self.ledger.topics.insert((*name).to_owned()),
                DeletionPolicy::Retain => self.ledger.topics.remove(*name),
            };
        }
        // A failure to save the ledger must not block the topics. The pass saves the ledger again when it finishes.
        drop(self.ledger.save().await);
        let due: Vec<_> = topics.iter().filter(|topic| self.work.should_reconcile(*topic)).collect();
        for resource in due {
            let rest = check_name_conflict(resource, &managers)
                .and_then(|()| self.rest.as_ref().map_err(Clone::clone));
            let problem = topic::reconcile(self.context, resource, rest).await?;
            self.handle_problem(problem).await;
        }
        Ok(())
    }

    /// Deletes or retains a topic that no resource claims. Returns false if it is too early to decide.
    async fn handle_unclaimed_topic(&mut self, name: &str) -> Result<bool, NotReadyReason> {
        let last_states = self.work.deleted_topics.get(name).map_or(&[][..], Vec::as_slice);
        let decision = topic::decide_deletion(last_states);
        let is_cluster_gone =
            self.cluster.as_ref().is_none_or(|one| one.metadata.deletion_timestamp.is_some());
        if decision == DeletionDecision::Retain
            || is_cluster_gone
            || self.ledger.is_namespace_terminating().await?
        {
            return Ok(true);
        }
        let since = *self.work.unclaimed_since.entry(name.to_owned()).or_insert_with(Instant::now);
        let rest = self.rest.as_ref().map_err(Clone::clone)?;
        let cause = match decision {
            DeletionDecision::Delete => match topic::delete(rest, name).await? {
                DeleteOutcome::Done => {
                    let note = format!("deleted the topic {name}, as its KlammTopic asked");
                    self.record_cluster_event(EventType::Normal, "TopicDeleted", &note).await;
                    return Ok(true);
                }
                DeleteOutcome::Refused { message } => message,
            },
            DeletionDecision::FinalStateUnknown if since.elapsed() < WATCH_LAG_MAX => return Ok(false),
            DeletionDecision::FinalStateUnknown => {
                "its KlammTopic was deleted while the operator was not watching".to_owned()
            }
            DeletionDecision::NeverReady | DeletionDecision::Retain => {
                "its KlammTopic was never ready".to_owned()
            }
        };
        if topic::exists(rest, name).await? {
            let note =
                format!("kept the topic {name}: {cause}. To delete it, run: klamm topic delete {name}");
            self.record_cluster_event(EventType::Warning, "TopicKept", &note).await;
        }
        Ok(true)
    }
}
