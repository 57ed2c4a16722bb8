//! One pass over a cluster's users, roles and topics.
//!
//! Invariant: resources are listed from the API server and not from a cache, because a name that none claims may be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kube::ResourceExt;
use kube::api::ListParams;
use kube::runtime::events::EventType;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use super::triggers::{ClusterKey, Trigger};
use crate::access::{Access, AccessResource};
use crate::cluster::KlammCluster;
use crate::cluster::connection::connect;
use crate::context::Context;
use crate::managed::{Claim, Ledger, Problem, Reporter, is_namespace_deleted, managers};
use crate::rest::Rest;
use crate::role::KlammRole;
use crate::topic::{self, Deletion, DeletionPolicy, Farewell, KlammTopic};
use crate::user::KlammUser;

/// A list may lack a resource before the watch reports its deletion. After this time, the report is taken to be lost.
const WATCH_LAG_MAX: Duration = Duration::from_secs(10);

/// What a pass looks at, beside all resources that are not ready.
#[derive(Default)]
pub struct Work {
    pub is_resync: bool,
    /// Uids of resources.
    changed: BTreeSet<String>,
    /// The last states of deleted KlammTopics, by their topic.
    deleted: BTreeMap<String, Vec<KlammTopic>>,
    /// Since when topics in the ledger have had no resource.
    unclaimed_since: BTreeMap<String, Instant>,
}

impl Work {
    pub fn add(&mut self, trigger: Trigger) {
        match trigger {
            Trigger::Changed(uid) => drop(self.changed.insert(uid)),
            Trigger::TopicDeleted(topic) => {
                self.deleted.entry(topic.claimed_name().to_owned()).or_default().push(*topic);
            }
            Trigger::Other => {}
        }
    }

    /// Takes back what a pass did not finish.
    pub fn resume(&mut self, remaining: Self) {
        self.is_resync |= remaining.is_resync;
        self.changed.extend(remaining.changed);
        self.unclaimed_since = remaining.unclaimed_since;
        for (name, resources) in remaining.deleted {
            self.deleted.entry(name).or_default().extend(resources);
        }
    }

    fn includes(&self, resource: &impl Claim) -> bool {
        let is_changed = resource.uid().is_some_and(|uid| self.changed.contains(&uid));
        resource.meta().deletion_timestamp.is_none() && (self.is_resync || is_changed || !resource.is_ready())
    }
}

pub struct Outcome {
    pub key: ClusterKey,
    pub remaining: Work,
    /// A resync was begun. If it did not end, it is in `remaining`.
    pub has_resynced: bool,
    pub needs_retry: bool,
    /// Nothing is to do until the next trigger, not even a resync.
    pub is_idle: bool,
}

struct Pass<'a> {
    context: &'a Context,
    cluster: Option<KlammCluster>,
    rest: Result<Rest, Problem>,
    ledger: Ledger,
    work: &'a mut Work,
    needs_retry: bool,
}

pub async fn run(context: &Context, key: ClusterKey, mut work: Work) -> Outcome {
    let has_resynced = work.is_resync;
    let (needs_retry, is_idle) = reconcile(context, &key, &mut work).await.unwrap_or_else(|error| {
        if !is_namespace_deleted(&error) {
            tracing::warn!("topics, users and roles of {}/{}: {error}", key.namespace, key.name);
        }
        (true, false)
    });
    Outcome { key, remaining: work, has_resynced, needs_retry, is_idle }
}

/// Returns `needs_retry` and `is_idle`.
async fn reconcile(context: &Context, key: &ClusterKey, work: &mut Work) -> kube::Result<(bool, bool)> {
    let cluster = context.api::<KlammCluster>(&key.namespace).get_opt(&key.name).await?;
    let users = list::<KlammUser>(context, key).await?;
    let roles = list::<KlammRole>(context, key).await?;
    let topics = list::<KlammTopic>(context, key).await?;
    let ledger = Ledger::load(context, &key.namespace, &key.name).await?;
    let has_resources = !users.is_empty() || !roles.is_empty() || !topics.is_empty();
    if !has_resources && ledger.is_empty() && work.deleted.is_empty() {
        return Ok((false, true));
    }
    let rest = match cluster {
        Some(_) => open(context, key).await,
        None => Err(Problem::new(
            "ClusterNotFound",
            format!(
                "there is no KlammCluster {} in this namespace; create it, or check spec.cluster",
                key.name
            ),
        )),
    };
    let mut pass = Pass { context, cluster, rest, ledger, work, needs_retry: false };
    // A role may deny what a new user is allowed, so roles come first.
    pass.reconcile_access(&roles).await?;
    pass.reconcile_access(&users).await?;
    pass.reconcile_topics(&topics).await?;
    pass.ledger.save().await?;
    (pass.work.is_resync, pass.work.changed) = (false, BTreeSet::new());
    Ok((pass.needs_retry, !has_resources && pass.cluster.is_none()))
}

async fn list<K: Claim>(context: &Context, key: &ClusterKey) -> kube::Result<Vec<K>> {
    let all = context.api::<K>(&key.namespace).list(&ListParams::default()).await?;
    Ok(all.into_iter().filter(|resource| resource.cluster() == key.name).collect())
}

async fn open(context: &Context, key: &ClusterKey) -> Result<Rest, Problem> {
    let rest = connect(context, &key.namespace, &key.name).await.map_err(Problem::unavailable)?;
    ping(&rest).await?;
    Ok(rest)
}

async fn ping(rest: &Rest) -> Result<(), Problem> {
    rest.get::<IgnoredAny>("/api/v1/cluster").await?;
    Ok(())
}

fn conflict<K: Claim>(resource: &K, managers: &BTreeMap<&str, &K>) -> Result<(), Problem> {
    let (name, kind) = (resource.claimed_name(), K::kind(&()));
    let manager = managers[name].name_any();
    if manager == resource.name_any() {
        return Ok(());
    }
    let message =
        format!("the {kind} {manager} already manages {name}, so this one has no effect; delete one of them");
    Err(Problem::new("Conflict", message))
}

impl Pass<'_> {
    /// After a temporary problem, checks that the cluster is still there: each further call could take a whole timeout.
    async fn note(&mut self, problem: Option<Problem>) {
        if problem.is_some_and(|problem| problem.is_temporary) {
            self.needs_retry = true;
            if let Ok(rest) = &self.rest
                && let Err(problem) = ping(rest).await
            {
                self.rest = Err(problem);
            }
        }
    }

    /// Records an event about something whose resource is gone.
    async fn cluster_event(&self, kind: EventType, reason: &str, note: &str) {
        if let Some(cluster) = &self.cluster {
            self.context.event(cluster, kind, reason, note).await;
        }
    }

    async fn load_access<K: AccessResource>(&self) -> Result<Access, Problem> {
        if self.cluster.as_ref().is_some_and(|cluster| !cluster.spec.authentication) {
            let message = format!(
                "the cluster does not ask clients who they are; {}s need a KlammCluster with spec.authentication",
                K::NOUN
            );
            return Err(Problem::new("AuthenticationDisabled", message));
        }
        let format_level = self.cluster.as_ref().and_then(|cluster| cluster.status.as_ref()?.format_level);
        K::load(self.rest.as_ref().map_err(Clone::clone)?, format_level).await
    }

    async fn reconcile_access<K: AccessResource>(&mut self, resources: &[K]) -> kube::Result<()> {
        let managers = managers(resources);
        let due: Vec<_> = resources.iter().filter(|resource| self.work.includes(*resource)).collect();
        let unclaimed =
            K::ledger_names(&mut self.ledger).iter().filter(|name| !managers.contains_key(name.as_str()));
        let unclaimed: Vec<_> = unclaimed.cloned().collect();
        if due.is_empty() && unclaimed.is_empty() {
            return Ok(());
        }
        let access = self.load_access::<K>().await;
        self.note(access.as_ref().err().cloned()).await;
        for name in unclaimed {
            let (Ok(rest), Ok(access)) = (&self.rest, &access) else { break };
            let result = K::remove(rest, access, &name).await;
            match &result {
                Ok(()) => {
                    K::ledger_names(&mut self.ledger).remove(&name);
                    let ((reason, removed), kind) = (K::DELETION, K::kind(&()));
                    let note =
                        format!("removed the {removed}, ACLs and quotas of {name}, whose {kind} is gone");
                    self.cluster_event(EventType::Normal, reason, &note).await;
                }
                Err(problem) => {
                    tracing::warn!("can't remove the {} {name} yet: {}", K::NOUN, problem.message)
                }
            }
            self.note(result.err()).await;
        }
        for resource in due {
            let target = conflict(resource, &managers).and_then(|()| {
                let access = access.as_ref().map_err(Clone::clone)?;
                Ok((self.rest.as_ref().map_err(Clone::clone)?, access))
            });
            let reporter = Reporter { context: self.context, resource };
            let problem = K::reconcile(&reporter, target, &mut self.ledger).await?;
            self.note(problem).await;
        }
        Ok(())
    }

    async fn reconcile_topics(&mut self, topics: &[KlammTopic]) -> kube::Result<()> {
        let managers = managers(topics);
        self.work.deleted.retain(|name, _| !managers.contains_key(name.as_str()));
        self.work.unclaimed_since.retain(|name, _| !managers.contains_key(name.as_str()));
        let mut unclaimed: BTreeSet<_> =
            self.ledger.topics.iter().chain(self.work.deleted.keys()).cloned().collect();
        unclaimed.retain(|name| !managers.contains_key(name.as_str()));
        for name in unclaimed {
            match self.release_topic(&name).await {
                Ok(true) => {
                    self.ledger.topics.remove(&name);
                    self.work.deleted.remove(&name);
                    self.work.unclaimed_since.remove(&name);
                }
                Ok(false) => self.needs_retry = true,
                Err(problem) => self.note(Some(problem)).await,
            }
        }
        for (name, manager) in &managers {
            match manager.spec.deletion_policy {
                DeletionPolicy::Delete => self.ledger.topics.insert((*name).to_owned()),
                DeletionPolicy::Retain => self.ledger.topics.remove(*name),
            };
        }
        // A failure here must not hold up the topics. The pass saves again at its end.
        drop(self.ledger.save().await);
        let due: Vec<_> = topics.iter().filter(|topic| self.work.includes(*topic)).collect();
        for resource in due {
            let rest = conflict(resource, &managers).and_then(|()| self.rest.as_ref().map_err(Clone::clone));
            let problem = topic::reconcile(self.context, resource, rest).await?;
            self.note(problem).await;
        }
        Ok(())
    }

    /// Deletes or keeps a topic that no resource claims. False if it is too early to tell.
    async fn release_topic(&mut self, name: &str) -> Result<bool, Problem> {
        let last_states = self.work.deleted.get(name).map_or(&[][..], Vec::as_slice);
        let farewell = topic::farewell(last_states);
        let is_cluster_gone =
            self.cluster.as_ref().is_none_or(|one| one.metadata.deletion_timestamp.is_some());
        if farewell == Farewell::Retain || is_cluster_gone || self.ledger.is_namespace_terminating().await? {
            return Ok(true);
        }
        let since = *self.work.unclaimed_since.entry(name.to_owned()).or_insert_with(Instant::now);
        let rest = self.rest.as_ref().map_err(Clone::clone)?;
        let why = match farewell {
            Farewell::Delete => match topic::delete(rest, name).await? {
                Deletion::Done => {
                    let note = format!("deleted the topic {name}, as its KlammTopic asked");
                    self.cluster_event(EventType::Normal, "TopicDeleted", &note).await;
                    return Ok(true);
                }
                Deletion::Refused { message } => message,
            },
            Farewell::Unseen if since.elapsed() < WATCH_LAG_MAX => return Ok(false),
            Farewell::Unseen => "its KlammTopic was deleted while the operator was not watching".to_owned(),
            Farewell::NeverReady | Farewell::Retain => "its KlammTopic was never ready".to_owned(),
        };
        if topic::exists(rest, name).await? {
            let note = format!("kept the topic {name}: {why}. To delete it, run: klamm topic delete {name}");
            self.cluster_event(EventType::Warning, "TopicKept", &note).await;
        }
        Ok(true)
    }
}
