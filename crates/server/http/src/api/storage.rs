//! `/api/v1/storage`.

use std::collections::BTreeMap;

use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{caller::Caller, problem::Problem};

/// What a folder or a remote store holds.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct Store {
    /// The folder or the URL.
    name: String,
    /// How many partitions it has.
    partitions: usize,
    /// How many of them are still moving there.
    arriving: usize,
    /// The bytes of their records.
    bytes: u64,
}

/// List the stores that have partitions, as all brokers tell them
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
