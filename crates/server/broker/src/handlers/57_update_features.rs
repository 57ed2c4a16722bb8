//! UpdateFeatures v0-2 (KIP-584): changes the level of a feature. Of Kafka's features Klamm has `group.version`, `share.version` and
//! `transaction.version`. Its own, `klamm.format.level`, only rises.

use klamm_cluster::{Command, ConfigChange, ConfigOwner, ConfigsChange, Reply};
use klamm_model::FormatLevel;
use klamm_protocol::{
    ErrorCode, UpdateFeaturesRequest, UpdateFeaturesResponse,
    update_features::{FeatureUpdateKey, UpdatableFeatureResult},
};

use super::api_versions::{FEATURES, Feature};
use crate::{
    auth::{
        acls::{Refusal, with_default_message},
        authorizer::{Operation, Resource},
    },
    observability::audit,
    request::{
        context::{Incoming, Stop},
        errors,
    },
};

const UPGRADE: i8 = 1;
const DOWNGRADES: [i8; 2] = [2, 3];
/// The first version with one result for all.
const ONE_RESULT_SINCE: i16 = 2;

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: UpdateFeaturesRequest<'a>,
) -> Result<UpdateFeaturesResponse<'a>, Stop> {
    let told = |(error_code, why): Refusal| UpdateFeaturesResponse {
        error_code,
        error_message: Some(why.into()),
        ..Default::default()
    };
    if !incoming.authorize(Operation::Alter, Resource::Cluster) {
        return Ok(told(with_default_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)));
    }
    let updates = request.feature_updates;
    let mut refused = updates.iter().find_map(|update| check(incoming, update, &updates).err());
    if refused.is_none() && !request.validate_only {
        refused = apply(incoming, &updates).await.err();
    }
    if let Some((code, why)) = refused {
        let why =
            format!("The update failed for all features since the following feature had an error: {why}");
        return Ok(told((code, why)));
    }
    let result = |update: FeatureUpdateKey<'a>| UpdatableFeatureResult {
        feature: update.feature,
        error_message: Some("NONE".into()),
        ..Default::default()
    };
    let are_told = incoming.version < ONE_RESULT_SINCE;
    Ok(UpdateFeaturesResponse {
        error_message: None,
        results: updates.into_iter().filter(|_| are_told).map(result).collect(),
        ..Default::default()
    })
}

/// Checks one of `all` the updates of a request.
fn check(
    incoming: &Incoming,
    update: &FeatureUpdateKey<'_>,
    all: &[FeatureUpdateKey<'_>],
) -> Result<(), Refusal> {
    let (feature, wanted) = (&update.feature, update.max_version_level);
    let refuse = |why: &str| Err(invalid(feature, wanted, why));
    let kind = match incoming.version {
        0 if update.allow_downgrade => DOWNGRADES[0],
        0 => UPGRADE,
        _ => update.upgrade_type,
    };
    if kind != UPGRADE && !DOWNGRADES.contains(&kind) {
        return refuse("The controller does not support the given upgrade type.");
    }
    if wanted < 0 {
        return refuse("A feature version cannot be less than 0.");
    }
    let image = incoming.broker.local_shards.image.load();
    if *feature == FormatLevel::FEATURE {
        let level = FormatLevel(wanted);
        if level > image.format_level() && kind != UPGRADE {
            return refuse("Can't downgrade to a newer version.");
        }
        return image.check_raise(level).map_err(|error| invalid(feature, wanted, &error.to_string()));
    }
    let Some(known) = kafka_feature(feature) else {
        return refuse("Local controller 1 does not support this feature.");
    };
    let now = incoming.broker.feature_level(known);
    match () {
        () if wanted > known.level_max => {
            refuse(&format!("Local controller 1 only supports versions 0-{}", known.level_max))
        }
        () if wanted < now && kind == UPGRADE => refuse(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.",
        ),
        () if wanted > now && kind != UPGRADE => refuse("Can't downgrade to a newer version."),
        () if wanted == 0 => Ok(()),
        () => {
            // The same request may raise the format level, which is applied first.
            let raises = all.iter().filter(|other| other.feature == FormatLevel::FEATURE);
            let level =
                raises.map(|other| FormatLevel(other.max_version_level)).fold(image.format_level(), Ord::max);
            level
                .require(known.format_level_min, known.name)
                .map_err(|error| invalid(feature, wanted, &error.to_string()))
        }
    }
}

fn kafka_feature(name: &str) -> Option<Feature> {
    FEATURES.into_iter().find(|feature| feature.name == name)
}

fn invalid(feature: &str, wanted: i16, why: &str) -> Refusal {
    (
        ErrorCode::INVALID_UPDATE_VERSION,
        format!("Invalid update version {wanted} for feature {feature}. {why}"),
    )
}

/// The format level goes first: a broker that has registered since the check may still block it.
async fn apply(incoming: &Incoming, updates: &[FeatureUpdateKey<'_>]) -> Result<(), Refusal> {
    for update in updates {
        if update.feature == FormatLevel::FEATURE {
            raise(incoming, FormatLevel(update.max_version_level)).await?;
        }
    }
    for update in updates {
        if let Some(feature) = kafka_feature(&update.feature) {
            set(incoming, feature, update.max_version_level).await?;
        }
    }
    Ok(())
}

async fn raise(incoming: &Incoming, level: FormatLevel) -> Result<(), Refusal> {
    let broker = &incoming.broker;
    let cluster = broker.local_shards.cluster().map_err(|error| with_default_message(errors::of_shard(&error)))?;
    let reply = cluster.ask(Command::RaiseFormatLevel(level)).await;
    match reply.map_err(|error| with_default_message(errors::of_shard(&error)))? {
        Reply::FormatLevelRaised(Ok(())) => {
            audit::feature_changed(incoming, FormatLevel::FEATURE, level.0);
            broker.followers.have(cluster.durable()).await;
            Ok(())
        }
        Reply::FormatLevelRaised(Err(error)) => {
            Err(invalid(FormatLevel::FEATURE, level.0, &error.to_string()))
        }
        _ => Err(with_default_message(ErrorCode::KAFKA_STORAGE_ERROR)),
    }
}

async fn set(incoming: &Incoming, feature: Feature, level: i16) -> Result<(), Refusal> {
    let broker = &incoming.broker;
    let change = match level == feature.level_max {
        true => ConfigChange::Delete,
        false => ConfigChange::Set(level.to_string()),
    };
    let change = ConfigsChange::Incremental(vec![(feature.name.to_owned(), change)]);
    let cluster = broker.local_shards.cluster().map_err(|error| with_default_message(errors::of_shard(&error)))?;
    let reply = cluster.ask(Command::Configure { owner: ConfigOwner::Features, change }).await;
    let Reply::Configured(Ok(())) = reply.map_err(|error| with_default_message(errors::of_shard(&error)))? else {
        return Err(with_default_message(ErrorCode::KAFKA_STORAGE_ERROR));
    };
    audit::feature_changed(incoming, feature.name, level);
    broker.followers.have(cluster.durable()).await;
    Ok(())
}
