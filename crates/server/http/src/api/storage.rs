//! `/api/v1/storage`.

use std::collections::BTreeMap;

use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{caller::Caller, problem::Problem};

/// The partitions and bytes in a directory or remote store.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct Store {
    /// The directory or the URL.
    name: String,
    /// The number of partitions in the store.
    partitions: usize,
    /// The number of those partitions that are still moving into the store.
    arriving: usize,
    /// The total size of their records in bytes.
    bytes: u64,
}

/// List the stores that hold partitions, as reported by all brokers
#[utoipa::path(get, path = "/api/v1/storage", tag = "cluster", responses((status = 200, body = Vec<Store>), Problem))]
pub(super) async fn stores(caller: Caller) -> Result<Json<Vec<Store>>, Problem> {
    let mut stores = BTreeMap::new();
    for place in caller.client().places(None).await? {
        let store =
            stores.entry(place.name.clone()).or_insert(Store { name: place.name, ..Store::default() });
        store.partitions += 1;
        store.arriving += usize::from(place.arriving.is_some());
        store.bytes += place.bytes;
    }
    Ok(Json(stores.into_values().collect()))
}
