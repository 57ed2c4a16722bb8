//! Lists teams with their use, and sets their caps.

use std::collections::BTreeMap;

use klamm_api::access::{self as api, Failure};
use klamm_cluster::{Caps, SecurityChange, Team};
use klamm_model::StorageClass;

use super::roles::RoleAdmin;
use crate::{AccessService, Principal, observability::audit};

fn to_api(caps: Caps) -> api::Caps {
    let Caps { partitions, stored_bytes, groups, schemas, producers, retention_ms, classes } = caps;
    let classes = classes.into_iter().map(|class| class.name().to_owned()).collect();
    api::Caps { partitions, stored_bytes, groups, schemas, producers, retention_ms, classes }
}

fn from_api(caps: api::Caps) -> Result<Caps, Failure> {
    let api::Caps { partitions, stored_bytes, groups, schemas, producers, retention_ms, classes: names } =
        caps;
    let mut classes = Vec::new();
    for name in names {
        let unknown =
            || format!("\"{name:.100}\" is not a storage class; expected {}", StorageClass::NAMES.join(", "));
        let class = StorageClass::parse(&name).ok_or_else(|| Failure::Invalid(unknown()))?;
        if !classes.contains(&class) {
            classes.push(class);
        }
    }
    Ok(Caps { partitions, stored_bytes, groups, schemas, producers, retention_ms, classes })
}

impl AccessService {
    /// Returns the teams with their use; with `member`, only the teams of that principal.
    pub(super) async fn list_teams(&self, member: Option<&Principal>) -> Result<Vec<api::Team>, Failure> {
        self.require_authorizer()?;
        let image = self.local_shards.image.load();
        let (mut teams, roles) = (image.teams(), member.map(|member| self.roles_of(member)));
        teams.retain(|team| roles.as_ref().is_none_or(|roles| roles.contains(&team.name)));
        let spread = self.limits.cluster_usage(&teams).await;
        let describe = |(index, team): (usize, Team)| {
            let spread = spread.as_ref().map(|all| all[index]);
            let usage = api::Usage {
                partitions: image.partitions_of_team(&team),
                stored_bytes: spread.map(|spread| spread.stored_bytes),
                groups: spread.map(|spread| spread.groups),
                schemas: image.schemas_of_team(&team),
                producers: spread.map(|spread| spread.producers),
            };
            api::Team { name: team.name, prefixes: team.topic_prefixes, caps: to_api(team.caps), usage }
        };
        Ok(teams.into_iter().enumerate().map(describe).collect())
    }
}

impl RoleAdmin<'_> {
    /// Replaces a team's caps.
    pub(super) async fn set_caps(&self, name: String, caps: api::Caps) -> Result<(), Failure> {
        let (service, detail) = (self.service, serde_json::json!(caps).to_string());
        let caps = from_api(caps)?;
        self.require_controller().await?;
        let image = service.local_shards.image.load();
        if !caps.classes.is_empty()
            && caps.classes.iter().all(|class| image.first_unhomed_shard(*class).is_none())
        {
            let reason = "this cluster has none of these storage classes, so the team could create no topic";
            return Err(Failure::Invalid(reason.to_owned()));
        }
        // A cap on a role that owns no prefix would limit nothing.
        let team = image.teams().into_iter().find(|team| team.name == name);
        let team = team.ok_or_else(|| {
            Failure::NotFound(format!("there is no team {name:.255}; `klamm team create` makes one"))
        })?;
        service.limits.update_meters(&[team], &mut BTreeMap::new()).await;
        service
            .alter_security_and_propagate(vec![SecurityChange::SetCaps { team: name.clone(), caps }])
            .await?;
        audit::role_changed(
            &service.audit,
            self.principal,
            self.address,
            &format!("caps set to {detail}"),
            &name,
            None,
        );
        Ok(())
    }
}
