//! `GET /api/v1/topics`: search, paging, and the details of the topics on one page.
//!
//! Invariant: offsets, sizes and configurations are requested only for the topics of the page, and for at most [`DETAILS_TIMEOUT`].

use std::{collections::BTreeMap, time::Duration};

use axum::Json;
use klamm_broker::{Operation, Resource};
use klamm_client::{At, Client, ConfigOwner, Metadata, Topic, TopicPartition};
use klamm_cluster::topic_config::STORAGE_CLASS;
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::timeout};
use utoipa::{IntoParams, ToSchema};

use super::{Query, page::Page, topic_settings::storage_client};
use crate::{
    caller::{AnyCaller, Caller},
    problem::Problem,
};

/// The maximum page size when details are requested.
const DETAILED_PAGE_SIZE_MAX: usize = 100;
/// The time limit for a topic's details, so that an unresponsive broker does not hold up the list.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

/// Filters and paging for the list of topics.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Selection {
    /// Only topics after this name. Pass the `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of topics; 100 by default, and at most 100 with `details`.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Only topics whose name contains this text, ignoring case.
    search: Option<String>,
    /// Add `total`, and `details` to each topic.
    #[serde(default)]
    details: bool,
}

/// A page of topics.
#[derive(Serialize, ToSchema)]
pub(super) struct Topics {
    /// The topics, by name.
    topics: Vec<Listed>,
    /// The value to pass as `after` for the next page. Null on the last page.
    next: Option<String>,
    /// With `details`: the number of topics on all pages together.
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<usize>,
}

/// A topic in a list.
#[derive(Serialize, ToSchema)]
#[schema(as = ListedTopic)]
struct Listed {
    /// The topic's name.
    name: String,
    /// Whether it is one of Kafka's internal topics, such as `__consumer_offsets`.
    internal: bool,
    /// The number of partitions.
    partitions: usize,
    /// Present only with `details`.
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<Details>,
}

/// The state of a topic. A value is null if the user may not see it, or if a leader did not report it in time.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = TopicDetails)]
struct Details {
    /// The highest number of replicas of any partition.
    replicas: usize,
    /// The number of partitions with a replica that is not in sync.
    under_replicated: usize,
    /// The number of partitions without a leader.
    offline: usize,
    /// End offsets minus first offsets. This includes transaction markers and records that compaction removed. Null for an internal topic.
    records: Option<i64>,
    /// The size of one replica of each partition.
    bytes: Option<u64>,
    /// Whether partitions are moving to another store.
    moving: Option<bool>,
    /// The configuration `klamm.storage.class`.
    storage_class: Option<String>,
    /// The configuration `cleanup.policy`.
    cleanup_policy: Option<String>,
}

/// List topics
#[utoipa::path(get, path = "/api/v1/topics", tag = "topics", params(Selection), responses((status = 200, body = Topics), Problem))]
pub(super) async fn list(
    AnyCaller(caller): AnyCaller,
    Query(selection): Query<Selection>,
) -> Result<Json<Topics>, Problem> {
    let Selection { after, limit, search, details } = selection;
    if let Some(limit) = limit.filter(|limit| details && *limit > DETAILED_PAGE_SIZE_MAX) {
        return Err(Problem::bad_request(format!(
            "limit is {limit}; expected 1 to {DETAILED_PAGE_SIZE_MAX} with details"
        )));
    }
    let metadata = caller.client().refresh(None, false).await?;
    let search = search.unwrap_or_default().to_ascii_lowercase();
    let matches = |topic: &&Topic| search.is_empty() || topic.name.to_ascii_lowercase().contains(&search);
    let found: Vec<_> = metadata.topics.values().filter(matches).collect();
    let total = details.then_some(found.len());
    let (page, next) = Page { after, limit }.of(found, |topic| &topic.name)?;
    let mut described =
        if details { fetch_topic_details(&caller, &metadata, &page).await? } else { BTreeMap::new() };
    let listed = |topic: &Topic| Listed {
        name: topic.name.clone(),
        internal: topic.internal,
        partitions: topic.partitions.len(),
        details: described.remove(&topic.name),
    };
    Ok(Json(Topics { topics: page.into_iter().map(listed).collect(), next, total }))
}

/// Returns the details of these topics, by name. The caller must be authorized to describe them.
async fn fetch_topic_details(
    caller: &Caller,
    metadata: &Metadata,
    topics: &[&Topic],
) -> Result<BTreeMap<String, Details>, Problem> {
    // Use new clients, because each refresh copies a client's metadata, and the listing client's metadata has all topics.
    let (client, storage) = (caller.client(), storage_client(caller));
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    client.refresh(Some(&names), false).await?;
    let mut tasks = JoinSet::new();
    for topic in topics {
        let partitions = || topic.partitions.iter();
        let details = Details {
            replicas: partitions().map(|one| one.replicas.len()).max().unwrap_or(0),
            under_replicated: partitions().filter(|one| one.isr.len() < one.replicas.len()).count(),
            offline: partitions().filter(|one| !metadata.brokers.contains_key(&one.leader)).count(),
            ..Details::default()
        };
        let with_configs = caller.may(Operation::DescribeConfigs, Resource::Topic(&topic.name));
        let (client, storage, topic) = (client.clone(), storage.clone(), Topic::clone(topic));
        tasks.spawn(async move {
            let mut details = details;
            // Details that are still missing at the deadline stay null.
            let measuring = fill_details(&client, &storage, &topic, with_configs, &mut details);
            let _ = timeout(DETAILS_TIMEOUT, measuring).await;
            (topic.name, details)
        });
    }
    Ok(tasks.join_all().await.into_iter().collect())
}

/// Fills in the details that the metadata lacks: configuration, record count and size. A failed request leaves its details null.
async fn fill_details(
    client: &Client,
    storage: &Client,
    topic: &Topic,
    with_configs: bool,
    details: &mut Details,
) {
    let configs = match with_configs {
        true => client.configs(&ConfigOwner::Topic(topic.name.clone())).await.unwrap_or_default(),
        false => Vec::new(),
    };
    for config in configs {
        match config.name.as_str() {
            STORAGE_CLASS => details.storage_class = config.value,
            "cleanup.policy" => details.cleanup_policy = config.value,
            _ => {}
        }
    }
    // The offsets of `__consumer_offsets` do not count records, and requesting them makes the broker derive that topic from all groups.
    if details.offline > 0 || topic.internal {
        return;
    }
    let all: Vec<_> =
        topic.partitions.iter().map(|one| TopicPartition::new(&topic.name, one.index)).collect();
    if let Ok(first) = client.offsets(&all, At::Earliest, false).await
        && let Ok(end) = client.offsets(&all, At::Latest, false).await
    {
        let counts = end.values().zip(first.values()).map(|(end, first)| end.saturating_sub(*first));
        details.records = Some(counts.fold(0, i64::saturating_add));
    }
    if let Ok(places) = storage.places(Some(&topic.name)).await {
        let served: Vec<_> = places.iter().filter(|place| place.arriving.is_none()).collect();
        details.moving = Some(served.len() < places.len());
        details.bytes = (served.len() == all.len()).then(|| served.iter().map(|place| place.bytes).sum());
    }
}
