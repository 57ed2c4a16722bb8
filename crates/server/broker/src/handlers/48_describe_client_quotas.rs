//! DescribeClientQuotas v0-1 (KIP-546).

use std::collections::BTreeSet;

use klamm_protocol::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, ErrorCode,
    describe_client_quotas::{ComponentData, EntityData, EntryData, ValueData},
};
use klamm_security::{Named, QuotaOwner};

use crate::{
    AccessService,
    auth::authorizer::{Operation, Resource},
    request::{
        context::{NoResponse, Routed},
        quotas::canonical_ip_address,
    },
};

/// Kafka's match types for a filter component: an exact entity name, the default entity, or any entity.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: DescribeClientQuotasRequest<'a>,
) -> Result<DescribeClientQuotasResponse<'a>, NoResponse> {
    if !incoming.authorize(Operation::DescribeConfigs, Resource::Cluster) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(DescribeClientQuotasResponse { error_code, entries: None, ..Default::default() });
    }
    let refused = request
        .components
        .iter()
        .find_map(component_error)
        .or_else(|| filter_combination_error(&request.components));
    if let Some((error_code, message)) = refused {
        let error_message = Some(message.into());
        return Ok(DescribeClientQuotasResponse {
            error_code,
            error_message,
            entries: None,
            ..Default::default()
        });
    }
    let image = incoming.service.local_shards.image.load();
    let is_match = |owner: &QuotaOwner| {
        let parts = [&owner.user, &owner.client, &owner.address].into_iter().flatten().count();
        request.components.iter().all(|component| matches(component, owner))
            && !(request.strict && parts != request.components.len())
    };
    let entries = image.quotas().iter().filter(|(owner, _)| is_match(owner)).map(|(owner, rates)| {
        let values =
            rates.iter().map(|(quota, rate)| ValueData { key: quota.name().into(), value: rate.get() });
        EntryData { entity: entity(owner), values: values.collect() }
    });
    Ok(DescribeClientQuotasResponse { entries: Some(entries.collect()), ..Default::default() })
}

/// Returns whether a filter component matches a quota's owner.
fn matches(component: &ComponentData<'_>, owner: &QuotaOwner) -> bool {
    let name = match &*component.entity_type {
        "user" => &owner.user,
        "client-id" => &owner.client,
        "ip" => &owner.address,
        _ => &None,
    };
    match (component.match_type, name) {
        (MATCH_EXACT, Some(Named::Exactly(name))) if component.entity_type == "ip" => {
            component.r#match.as_deref().and_then(canonical_ip_address).as_ref() == Some(name)
        }
        (MATCH_EXACT, Some(Named::Exactly(name))) => component.r#match.as_deref() == Some(name),
        (MATCH_DEFAULT, Some(Named::Default)) => true,
        (MATCH_ANY, name) => name.is_some(),
        _ => false,
    }
}

fn entity<'a>(owner: &QuotaOwner) -> Vec<EntityData<'a>> {
    let part = |kind: &'static str, name: &Option<Named>| {
        let entity_name = match name.as_ref()? {
            Named::Default => None,
            Named::Exactly(name) => Some(name.clone().into()),
        };
        Some(EntityData { entity_type: kind.into(), entity_name })
    };
    let parts = [part("user", &owner.user), part("client-id", &owner.client), part("ip", &owner.address)];
    parts.into_iter().flatten().collect()
}

/// Returns the error for an invalid filter component, or None if it is valid.
fn component_error(component: &ComponentData<'_>) -> Option<(ErrorCode, String)> {
    let invalid = |message: String| Some((ErrorCode::INVALID_REQUEST, message));
    match (&*component.entity_type, component.match_type) {
        ("", _) => invalid("Invalid empty entity type.".to_owned()),
        ("user" | "client-id" | "ip", MATCH_EXACT) if component.r#match.is_none() => {
            invalid("Request specified MATCH_TYPE_EXACT, but set match string to null.".to_owned())
        }
        ("user" | "client-id" | "ip", kind @ (MATCH_DEFAULT | MATCH_ANY)) if component.r#match.is_some() => {
            let kind = if kind == MATCH_DEFAULT { "DEFAULT" } else { "SPECIFIED" };
            invalid(format!("Request specified MATCH_TYPE_{kind}, but also specified a match string."))
        }
        ("user" | "client-id" | "ip", MATCH_EXACT..=MATCH_ANY) => None,
        ("user" | "client-id" | "ip", other) => invalid(format!("Unknown match type {other}")),
        (other, _) => {
            let message = format!("Unsupported entity type {}", other.escape_debug());
            Some((ErrorCode::UNSUPPORTED_VERSION, message))
        }
    }
}

/// Returns the error for an invalid combination of filter components, or None if it is valid.
fn filter_combination_error(components: &[ComponentData<'_>]) -> Option<(ErrorCode, String)> {
    let mut kinds = BTreeSet::new();
    if let Some(duplicate) = components.iter().find(|component| !kinds.insert(&*component.entity_type)) {
        let message =
            format!("Entity type {} cannot appear more than once in the filter.", duplicate.entity_type);
        return Some((ErrorCode::INVALID_REQUEST, message));
    }
    (kinds.contains("ip") && kinds.len() > 1).then(|| {
        let message = "Invalid entity filter component combination. IP filter component should not be used with user \
                   or clientId filter component.";
        (ErrorCode::INVALID_REQUEST, message.to_owned())
    })
}
