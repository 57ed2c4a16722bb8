//! One reconciliation pass over a KlammCluster: applies the changes that disrupt no broker, observes the cluster, plans, and executes one
//! step.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use super::claims::{self, Membership};
use super::connection::connect;
use super::error::ObserveError;
use super::names::{CLUSTER_LABEL, ClusterNames};
use super::objects::ClusterApi;
use super::observed::{BrokerObjects, ObservedBroker, ObservedCluster, Overview};
use super::plan::{Decision, Step, plan};
use super::program::KlammCli;
use super::spec::{BrokerId, ClusterSpec, ClusterStatus, KlammCluster};
use super::steps::StepExecutor;
use super::workload::StatefulSetBuilder;
use super::{PassError, config, secrets, services};
use crate::context::Context;

type ObjectsByBroker = BTreeMap<BrokerId, BrokerObjects>;

/// Runs one pass. Fills in the observed fields of `status` as it goes, even if it fails later. A step in the returned decision has already
/// been executed.
pub async fn run(
    context: &Context,
    cluster: &KlammCluster,
    status: &mut ClusterStatus,
) -> Result<Decision, PassError> {
    let (names, spec, now) = (&ClusterNames::of(cluster), &cluster.spec, Timestamp::now());
    let objects = &ClusterApi { context, names };
    let mut found = objects.brokers(spec.replicas, spec.storage.is_some()).await?;
    let is_ready =
        |one: &&BrokerObjects| ObservedBroker::from_objects(one, spec, &names.uid, None, now).is_ready();
    status.ready_replicas = found.values().filter(is_ready).count() as i32;
    status.bootstrap = Some(names.bootstrap_address());
    if spec.paused {
        return Err(PassError::Stalled("Paused", "spec.paused is set; remove it to go on".to_owned()));
    }
    // Expand the claims before anything else can fail, because brokers with full disks depend on it.
    let expansion_error = reconcile_volume_claims(objects, spec, &found).await?;
    reject_foreign_volume_claims(names, &found)?;

    let has_data = |one: &BrokerObjects| {
        matches!(one.claim.as_ref().map(Membership::of), Some(Membership::Member | Membership::Leaving))
    };
    let is_running = found.values().any(|one| one.set.is_some());
    let secrets =
        &secrets::load(&objects.api(), names, spec, is_running, found.values().any(has_data)).await?;
    let env_keys: Vec<_> = secrets.env_keys.iter().map(String::as_str).collect();
    let variables = config::config_env_vars(spec, &env_keys)
        .map_err(|error| PassError::Stalled("InvalidSpec", error.to_string()))?;
    let workload = StatefulSetBuilder {
        names,
        spec,
        variables,
        env_secret_hash: secrets.env_hash.clone(),
        ca_key: secrets.tls.as_ref().map(|tls| tls.ca_key),
    };

    let ids = found
        .iter()
        .filter(|(id, one)| **id <= spec.replicas || one.set.is_some() || one.pod.is_some() || has_data(one));
    let ids: Vec<_> = ids.map(|(id, _)| *id).collect();
    let services = reconcile_services(objects, spec, &ids).await?;
    let address = |listener: &super::spec::Listener, broker| {
        let name = names.listener_service(&listener.name, broker);
        services.get(&name).and_then(|service| services::address(listener, broker, service)).ok_or(name)
    };
    status.listeners =
        spec.listeners.iter().filter_map(|one| Some((one.name.clone(), address(one, None).ok()?))).collect();

    let overview = match status.ready_replicas {
        0 => Err(ObserveError::NoBrokerReady),
        _ => fetch_overview(context, names).await,
    };
    if let Ok(overview) = &overview {
        status.cluster_id = overview.cluster_id.clone().or(status.cluster_id.take());
        for registered in &overview.brokers {
            found.entry(registered.id).or_default();
        }
    }
    let (mut brokers, mut desired) = (BTreeMap::new(), BTreeMap::new());
    for (&id, one) in &found {
        let advertised: Result<Vec<_>, _> =
            spec.listeners.iter().map(|listener| address(listener, Some(id))).collect();
        desired.extend(advertised.iter().map(|advertised| (id, workload.stateful_set_for(id, advertised))));
        let revision = desired.get(&id).map(|desired| desired.revision.as_str());
        brokers.insert(
            id,
            ObservedBroker {
                pending_service: advertised.err(),
                ..ObservedBroker::from_objects(one, spec, &names.uid, revision, now)
            },
        );
    }
    let updated =
        brokers.values().filter(|one| one.pod.is_some() && one.is_current() && one.pending_service.is_none());
    status.updated_replicas = updated.count() as i32;

    let cli = &KlammCli { names, secrets, seeds: ids };
    let is_settled =
        overview.is_ok() && [status.ready_replicas, status.updated_replicas] == [spec.replicas; 2];
    let levels = match is_settled {
        true => cli.levels().await.map_err(ObserveError::Cli),
        false => Err(ObserveError::BrokersChanging),
    };
    status.format_level = levels.as_ref().map(|levels| levels.level).ok().or(status.format_level);

    let decision = plan(
        names,
        spec,
        &ObservedCluster { brokers, overview, levels, has_cluster_id: status.cluster_id.is_some() },
    );
    if let Decision::Take(Step::Evict(id)) = decision
        && let Some(reason) =
            find_stop_blocker(context, names, id).await.unwrap_or_else(|error| Some(error.to_string()))
    {
        return Ok(Decision::Wait("BrokerNeeded", format!("broker {id} may not stop yet: {reason}")));
    }
    match (&decision, expansion_error) {
        (Decision::Take(step), _) => {
            StepExecutor { objects, cli, spec, found: &found, desired: &desired }.execute(step).await?
        }
        (Decision::Wait("VolumeGrowing", _) | Decision::Done, Some(expansion_error)) => {
            return Err(expansion_error);
        }
        _ => {}
    }
    Ok(decision)
}

async fn fetch_overview(context: &Context, names: &ClusterNames) -> Result<Overview, ObserveError> {
    let rest = connect(context, &names.namespace, &names.cluster).await?;
    Ok(rest.get("/api/v1/overview").await?)
}

/// Asks the cluster whether a broker may stop now.
async fn find_stop_blocker(
    context: &Context,
    names: &ClusterNames,
    id: BrokerId,
) -> Result<Option<String>, ObserveError> {
    #[derive(serde::Deserialize)]
    struct MayStop {
        blockers: Vec<String>,
    }
    let rest = connect(context, &names.namespace, &names.cluster).await?;
    Ok(rest.get::<MayStop>(&format!("/api/v1/brokers/{id}/may-stop")).await?.blockers.into_iter().next())
}

fn reject_foreign_volume_claims(names: &ClusterNames, found: &ObjectsByBroker) -> Result<(), PassError> {
    let mut all = found.values().filter_map(|one| one.claim.as_ref());
    let Some(claim) = all.find(|claim| !claims::belongs_to_cluster(names, claim)) else { return Ok(()) };
    let (name, cluster) = (claim.name_any(), &names.cluster);
    let message = format!(
        "the claim {name} is not labelled as this cluster's, and is left alone; give the cluster another name. If you restored it for this cluster, run: kubectl label pvc {name} {CLUSTER_LABEL}={cluster}"
    );
    Err(PassError::Stalled("NameTaken", message))
}

/// Expands the cluster's claims and updates their owner references. If Kubernetes rejects an expansion, returns that as `Ok(Some(_))`, so
/// that the rest of the pass still runs.
async fn reconcile_volume_claims(
    objects: &ClusterApi<'_>,
    spec: &ClusterSpec,
    found: &ObjectsByBroker,
) -> kube::Result<Option<PassError>> {
    let Some(storage) = &spec.storage else { return Ok(None) };
    let mut expansion_error = None;
    let all = found.values().filter_map(|one| one.claim.as_ref());
    for claim in all.filter(|claim| claims::belongs_to_cluster(objects.names, claim)) {
        if let Some(patch) = claims::owner_reference_patch(objects.names, storage, claim) {
            objects.merge(claim, patch).await?;
        }
        let Some(patch) =
            claims::expansion_patch(storage, claim).filter(|_| Membership::of(claim) != Membership::Removed)
        else {
            continue;
        };
        match objects.merge(claim, patch).await {
            Err(kube::Error::Api(status)) if status.is_forbidden() || status.is_invalid() => {
                let message = format!(
                    "the claim {} can't grow to {}. Set allowVolumeExpansion in its StorageClass, or replace the disks one at a time. Kubernetes says: {}",
                    claim.name_any(),
                    storage.size,
                    status.message
                );
                expansion_error.get_or_insert(PassError::Stalled("VolumeNotExpandable", message));
            }
            result => result?,
        }
    }
    Ok(expansion_error)
}

/// Applies the PodDisruptionBudget and the desired Services, deletes obsolete Services, and returns the applied Services by name.
async fn reconcile_services(
    objects: &ClusterApi<'_>,
    spec: &ClusterSpec,
    brokers: &[BrokerId],
) -> Result<BTreeMap<String, Service>, PassError> {
    let mut applied = BTreeMap::new();
    for service in services::desired_services(objects.names, spec, brokers) {
        let service: Service = objects.apply(&service).await?;
        applied.insert(service.name_any(), service);
    }
    for service in objects.list::<Service>().await? {
        let is_own = service.owner_references().iter().any(|owner| owner.uid == objects.names.uid);
        if is_own && !applied.contains_key(&service.name_any()) {
            objects.delete(Some(&service)).await?;
        }
    }
    objects.apply::<PodDisruptionBudget>(&services::disruption_budget(objects.names, brokers.len())).await?;
    Ok(applied)
}
