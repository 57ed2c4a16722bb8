//! UpdateFeatures v0-2 (KIP-584): changes the level of a feature. Of Kafka's features, Klamm supports `group.version`, `share.version`,
//! `streams.version` and `transaction.version`. Its own feature, `klamm.format.level`, can only be raised.

use klamm_cluster::{Command, ConfigChange, ConfigOwner, ConfigsChange, Reply};
use klamm_model::FormatLevel;
use klamm_protocol::{
    ErrorCode, UpdateFeaturesRequest, UpdateFeaturesResponse,
    update_features::{FeatureUpdateKey, UpdatableFeatureResult},
};

use super::api_versions::{FEATURES, Feature};
use crate::{
    MetadataService,
    auth::{
        acls::{Refusal, with_default_message},
        authorizer::{Operation, Resource},
    },
    observability::audit,
    request::{
        context::{NoResponse, Routed},
        errors,
    },
};

const UPGRADE_TYPE_UPGRADE: i8 = 1;
const UPGRADE_TYPE_DOWNGRADES: [i8; 2] = [2, 3];
/// The first version whose response has only a top-level result, and none for each feature.
const TOP_LEVEL_RESULT_ONLY_SINCE: i16 = 2;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: UpdateFeaturesRequest<'a>,
) -> Result<UpdateFeaturesResponse<'a>, NoResponse> {
    let error_response = |(error_code, reason): Refusal| UpdateFeaturesResponse {
        error_code,
        error_message: Some(reason.into()),
        ..Default::default()
    };
    if !incoming.authorize(Operation::Alter, Resource::Cluster) {
        return Ok(error_response(with_default_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)));
    }
    let updates = request.feature_updates;
    let mut refused = updates.iter().find_map(|update| check_update(incoming, update).err());
    if refused.is_none() && !request.validate_only {
        refused = apply(incoming, &updates).await.err();
    }
    if let Some((code, reason)) = refused {
        let reason =
            format!("The update failed for all features since the following feature had an error: {reason}");
        return Ok(error_response((code, reason)));
    }
    let result = |update: FeatureUpdateKey<'a>| UpdatableFeatureResult {
        feature: update.feature,
        error_message: Some("NONE".into()),
        ..Default::default()
    };
    let has_feature_results = incoming.version < TOP_LEVEL_RESULT_ONLY_SINCE;
    Ok(UpdateFeaturesResponse {
        error_message: None,
        results: updates.into_iter().filter(|_| has_feature_results).map(result).collect(),
        ..Default::default()
    })
}

/// Validates one feature update.
fn check_update(
    incoming: &Routed<'_, MetadataService>,
    update: &FeatureUpdateKey<'_>,
) -> Result<(), Refusal> {
    let (feature, requested_level) = (&update.feature, update.max_version_level);
    let refuse = |reason: &str| Err(invalid_update(feature, requested_level, reason));
    let upgrade_type = match incoming.version {
        0 if update.allow_downgrade => UPGRADE_TYPE_DOWNGRADES[0],
        0 => UPGRADE_TYPE_UPGRADE,
        _ => update.upgrade_type,
    };
    if upgrade_type != UPGRADE_TYPE_UPGRADE && !UPGRADE_TYPE_DOWNGRADES.contains(&upgrade_type) {
        return refuse("The controller does not support the given upgrade type.");
    }
    if requested_level < 0 {
        return refuse("A feature version cannot be less than 0.");
    }
    let image = incoming.service.local_shards.image.load();
    if *feature == FormatLevel::FEATURE {
        let level = FormatLevel(requested_level);
        if level > image.format_level() && upgrade_type != UPGRADE_TYPE_UPGRADE {
            return refuse("Can't downgrade to a newer version.");
        }
        return image
            .check_level_raise(level)
            .map_err(|error| invalid_update(feature, requested_level, &error.to_string()));
    }
    let Some(known) = kafka_feature(feature) else {
        return refuse("Local controller 1 does not support this feature.");
    };
    let current_level = incoming.service.configs.feature_level(known);
    match () {
        () if requested_level > known.level_max => {
            refuse(&format!("Local controller 1 only supports versions 0-{}", known.level_max))
        }
        () if requested_level < current_level && upgrade_type == UPGRADE_TYPE_UPGRADE => refuse(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.",
        ),
        () if requested_level > current_level && upgrade_type != UPGRADE_TYPE_UPGRADE => {
            refuse("Can't downgrade to a newer version.")
        }
        () => Ok(()),
    }
}

fn kafka_feature(name: &str) -> Option<Feature> {
    FEATURES.into_iter().find(|feature| feature.name == name)
}

fn invalid_update(feature: &str, requested_level: i16, reason: &str) -> Refusal {
    (
        ErrorCode::INVALID_UPDATE_VERSION,
        format!("Invalid update version {requested_level} for feature {feature}. {reason}"),
    )
}

/// Applies the updates. The format level is raised first, because a broker that has registered since the check may still block it.
async fn apply(
    incoming: &Routed<'_, MetadataService>,
    updates: &[FeatureUpdateKey<'_>],
) -> Result<(), Refusal> {
    for update in updates {
        if update.feature == FormatLevel::FEATURE {
            raise_format_level(incoming, FormatLevel(update.max_version_level)).await?;
        }
    }
    for update in updates {
        if let Some(feature) = kafka_feature(&update.feature) {
            set_feature_level(incoming, feature, update.max_version_level).await?;
        }
    }
    Ok(())
}

async fn raise_format_level(
    incoming: &Routed<'_, MetadataService>,
    level: FormatLevel,
) -> Result<(), Refusal> {
    let service = &incoming.service;
    let cluster = service
        .local_shards
        .cluster()
        .map_err(|error| with_default_message(errors::shard_error_code(&error)))?;
    let reply = cluster.submit_one(Command::RaiseFormatLevel(level)).await;
    match reply.map_err(|error| with_default_message(errors::shard_error_code(&error)))? {
        Reply::FormatLevelRaised(Ok(())) => {
            audit::feature_changed(incoming, FormatLevel::FEATURE, level.0);
            service.followers.await_propagation(cluster.durable()).await;
            Ok(())
        }
        Reply::FormatLevelRaised(Err(error)) => {
            Err(invalid_update(FormatLevel::FEATURE, level.0, &error.to_string()))
        }
        _ => Err(with_default_message(ErrorCode::KAFKA_STORAGE_ERROR)),
    }
}

async fn set_feature_level(
    incoming: &Routed<'_, MetadataService>,
    feature: Feature,
    level: i16,
) -> Result<(), Refusal> {
    let service = &incoming.service;
    let change = match level == feature.level_max {
        true => ConfigChange::Delete,
        false => ConfigChange::Set(level.to_string()),
    };
    let change = ConfigsChange::Incremental(vec![(feature.name.to_owned(), change)]);
    let cluster = service
        .local_shards
        .cluster()
        .map_err(|error| with_default_message(errors::shard_error_code(&error)))?;
    let reply = cluster.submit_one(Command::Configure { owner: ConfigOwner::Features, change }).await;
    let Reply::Configured(Ok(())) =
        reply.map_err(|error| with_default_message(errors::shard_error_code(&error)))?
    else {
        return Err(with_default_message(ErrorCode::KAFKA_STORAGE_ERROR));
    };
    audit::feature_changed(incoming, feature.name, level);
    service.followers.await_propagation(cluster.durable()).await;
    Ok(())
}
