//! AlterClientQuotas v0-1 (KIP-546, KIP-612).

use std::collections::BTreeSet;

use klamm_cluster::SecurityChange;
use klamm_protocol::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ErrorCode,
    alter_client_quotas::{
        OpData, RequestEntityData, RequestEntryData, ResponseEntityData, ResponseEntryData,
    },
};
use klamm_security::{Named, Quota, QuotaOwner, Rate};

use crate::{
    AccessService,
    auth::{
        acls::{Refusal, with_default_message},
        authorizer::{Operation, Resource},
    },
    concurrent::Concurrent,
    observability::audit,
    request::{
        context::{NoResponse, Routed},
        quotas::canonical_ip_address,
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: AlterClientQuotasRequest<'a>,
) -> Result<AlterClientQuotasResponse<'a>, NoResponse> {
    let is_authorized = incoming.authorize(Operation::AlterConfigs, Resource::Cluster);
    let mut entries = Concurrent::new();
    for entry in request.entries {
        entries.add(alter(incoming, entry, is_authorized, request.validate_only)).await;
    }
    Ok(AlterClientQuotasResponse { entries: entries.finish().await, ..Default::default() })
}

async fn alter<'a>(
    incoming: &Routed<'_, AccessService>,
    entry: RequestEntryData<'a>,
    is_authorized: bool,
    validate_only: bool,
) -> ResponseEntryData<'a> {
    let changed = match parse_changes(&entry) {
        _ if !is_authorized => Err(with_default_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        Ok(_) if validate_only => Ok(()),
        Ok(changes) => {
            let done = incoming.service.alter_security(changes).await.map_err(with_default_message);
            done.inspect(|()| audit::quotas_changed(incoming, &entry))
        }
        Err(refusal) => Err(refusal),
    };
    let entity = |entity: RequestEntityData<'a>| ResponseEntityData {
        entity_type: entity.entity_type,
        entity_name: entity.entity_name,
    };
    let (error_code, error_message) = match changed {
        Ok(()) => (ErrorCode::NONE, None),
        Err((code, message)) => (code, Some(message.into())),
    };
    ResponseEntryData { error_code, error_message, entity: entry.entity.into_iter().map(entity).collect() }
}

fn parse_changes(entry: &RequestEntryData<'_>) -> Result<Vec<SecurityChange>, Refusal> {
    let owner = parse_owner(&entry.entity)?;
    let change = |op: &OpData<'_>| {
        let (quota, rate) = parse_quota(&owner, op)?;
        Ok(SecurityChange::SetQuota { owner: owner.clone(), quota, rate })
    };
    entry.ops.iter().map(change).collect()
}

fn invalid<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err((ErrorCode::INVALID_REQUEST, message.into()))
}

fn parse_owner(entity: &[RequestEntityData<'_>]) -> Result<QuotaOwner, Refusal> {
    let (mut owner, mut kinds) = (QuotaOwner::default(), BTreeSet::new());
    for part in entity {
        let name = match part.entity_name.as_deref() {
            Some("") => return invalid(format!("Empty {} not supported", part.entity_type)),
            Some(name) => Named::Exactly(name.to_owned()),
            None => Named::Default,
        };
        match &*part.entity_type {
            kind if !kinds.insert(kind) => {
                return invalid(format!("Client quota entity type {kind} is there twice"));
            }
            "user" => owner.user = Some(name),
            "client-id" => owner.client = Some(name),
            "ip" => {
                owner.address = Some(match name {
                    Named::Default => Named::Default,
                    Named::Exactly(text) => match canonical_ip_address(&text) {
                        Some(address) => Named::Exactly(address),
                        None => {
                            return invalid(format!(
                                "{} is not a valid IP or resolvable host.",
                                text.escape_debug()
                            ));
                        }
                    },
                });
            }
            other => return invalid(format!("Unhandled client quota entity type: {}", other.escape_debug())),
        }
    }
    match kinds.len() {
        0 => invalid("Invalid empty client quota entity"),
        2.. if owner.address.is_some() => {
            invalid("Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId")
        }
        _ => Ok(owner),
    }
}

fn parse_quota(owner: &QuotaOwner, op: &OpData<'_>) -> Result<(Quota, Option<Rate>), Refusal> {
    let Some(quota) = Quota::named(&op.key).filter(|quota| owner.can_have(*quota)) else {
        return invalid(format!("Invalid configuration key {}", op.key.escape_debug()));
    };
    if op.remove {
        return Ok((quota, None));
    }
    if !quota.is_fractional() && op.value.fract() != 0.0 {
        return invalid(format!("{} cannot be a fractional value.", quota.name()));
    }
    let rate = Rate::new(op.value).ok_or_else(|| format!("{} can't be {}", quota.name(), op.value));
    rate.map(|rate| (quota, Some(rate))).or_else(invalid)
}
