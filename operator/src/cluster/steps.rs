//! Executes the planner's steps. A step may be interrupted at any point, and is then planned again.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::PostParams;
use serde_json::json;

use super::PassError;
use super::claims::{self, Membership};
use super::error::CliError;
use super::names::MEMBERSHIP_ANNOTATION;
use super::objects::ClusterApi;
use super::observed::BrokerObjects;
use super::plan::Step;
use super::program::KlammCli;
use super::spec::{BrokerId, ClusterSpec};
use super::workload::DesiredStatefulSet;

pub struct StepExecutor<'a> {
    pub objects: &'a ClusterApi<'a>,
    pub cli: &'a KlammCli<'a>,
    pub spec: &'a ClusterSpec,
    pub found: &'a BTreeMap<BrokerId, BrokerObjects>,
    /// The desired StatefulSets, by broker. The planner creates and updates only StatefulSets that are in this map.
    pub desired: &'a BTreeMap<BrokerId, DesiredStatefulSet>,
}

impl StepExecutor<'_> {
    pub async fn execute(&self, step: &Step) -> Result<(), PassError> {
        let (objects, cli, found) = (self.objects, self.cli, self.found);
        match *step {
            Step::CreateClaim(id) => self.create_claim(id, Membership::Unknown).await?,
            // Retire the old disk before creating the claim, so that the new disk can't be retired by mistake.
            Step::AddDisk(id) | Step::ReplaceDisk(id) => {
                cli.retire_disk(id).await?;
                self.create_claim(id, Membership::Member).await?;
            }
            Step::MarkClaim(id, membership) => self.annotate_claim_membership(id, membership).await?,
            Step::DeleteClaim(id) => objects.delete(found[&id].claim.as_ref()).await?,
            Step::CreateStatefulSet(id) | Step::UpdateStatefulSet(id) => {
                objects.apply::<StatefulSet>(&self.desired[&id].stateful_set).await?;
            }
            Step::DeleteStatefulSet(id) => objects.delete(found[&id].set.as_ref()).await?,
            Step::Evict(id) => objects.evict(found[&id].pod.as_ref().expect("it is ready")).await?,
            Step::DeletePod(id) => objects.delete(found[&id].pod.as_ref()).await?,
            Step::Bootstrap => {
                cli.init(self.spec.replicas).await?;
                self.annotate_claim_membership(1, Membership::Member).await?;
            }
            Step::Drain(id) => {
                cli.remove(id).await.map_err(|error| drain_error(id, error))?;
                self.annotate_claim_membership(id, Membership::Removed).await?;
            }
            Step::RemoveWithoutDisk(id) => {
                cli.retire_disk(id).await?;
                cli.remove(id).await.map_err(|error| drain_error(id, error))?;
                objects.delete(found[&id].set.as_ref()).await?;
            }
            Step::Upgrade { level, ref unregister } => cli.upgrade(level, unregister).await?,
        }
        Ok(())
    }

    async fn create_claim(&self, id: BrokerId, membership: Membership) -> kube::Result<()> {
        let storage = self.spec.storage.as_ref().expect("only brokers with disks get claims");
        let claim = claims::desired_volume_claim(self.objects.names, storage, id, membership);
        let claim: PersistentVolumeClaim = serde_json::from_value(claim).expect("it is a claim");
        self.objects.api().create(&PostParams::default(), &claim).await.map(drop)
    }

    async fn annotate_claim_membership(&self, id: BrokerId, membership: Membership) -> kube::Result<()> {
        let claim = self.found[&id].claim.as_ref().expect("only claims that exist are marked");
        let labels = self.objects.names.selector_labels(Some(id));
        let patch = json!({ "metadata": { "labels": labels, "annotations": { MEMBERSHIP_ANNOTATION: membership.annotation() } } });
        self.objects.merge(claim, patch).await
    }
}

fn drain_error(id: BrokerId, error: CliError) -> PassError {
    match error {
        CliError::TimedOut(_) => PassError::Waiting(
            "Draining",
            format!(
                "the replicas of broker {id} are being copied to the others, which must all run for that"
            ),
        ),
        error => error.into(),
    }
}

/// Returns the reason and the note of the Kubernetes event for an executed step.
pub fn describe(step: &Step) -> (&'static str, String) {
    match step {
        Step::CreateClaim(id) => ("ClaimCreated", format!("broker {id} has a claim")),
        Step::AddDisk(id) => ("ScalingOut", format!("broker {id} has a claim, and joins when it runs")),
        Step::ReplaceDisk(id) => (
            "DiskReplaced",
            format!("the claim of broker {id} was gone; it has a new one, and copies its replicas"),
        ),
        Step::MarkClaim(id, Membership::Leaving) => {
            ("Draining", format!("the replicas of broker {id} are copied to the others"))
        }
        Step::MarkClaim(id, _) => ("ClaimMarked", format!("the claim of broker {id} belongs to the cluster")),
        Step::DeleteClaim(id) => ("ClaimDeleted", format!("the claim of the removed broker {id} is deleted")),
        Step::CreateStatefulSet(id) => ("BrokerCreated", format!("broker {id} has a StatefulSet")),
        Step::UpdateStatefulSet(id) => ("Rolling", format!("broker {id} gets the current spec")),
        Step::DeleteStatefulSet(id) => ("ScalingIn", format!("broker {id} is stopped")),
        Step::Evict(id) => ("Restarting", format!("broker {id} restarts; all replicas are in sync")),
        Step::DeletePod(id) => ("Restarting", format!("broker {id} restarts first, since it is not ready")),
        Step::Bootstrap => ("Bootstrapped", "the brokers have formed the cluster".to_owned()),
        Step::Drain(id) => {
            ("Drained", format!("broker {id} has left the cluster; the others have its replicas"))
        }
        Step::RemoveWithoutDisk(id) => {
            ("Drained", format!("broker {id} has left the cluster without its disk"))
        }
        Step::Upgrade { level, unregister } if unregister.is_empty() => {
            ("FormatLevelRaised", format!("the format level is raised to {level}"))
        }
        Step::Upgrade { level, unregister } => (
            "Unregistered",
            format!("brokers {unregister:?} are unregistered, and the format level is {level}"),
        ),
    }
}
