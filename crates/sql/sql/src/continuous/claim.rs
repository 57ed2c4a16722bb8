//! Records which topics hold the results of a view, so that a view does not write into another topic only because it has that name.
//!
//! A claim is an empty object `_results/TOPIC@ID`. It outlives its view, which may be dropped and created again, but not the topic's id.

use datafusion::{error::Result, object_store::path::Path};
use klamm_client::At;

use crate::{ErrorKind, error::broker_error, shared::Shared};

async fn path(shared: &Shared, topic: &str) -> Result<Path> {
    let id = shared.internal_client()?.topic(topic, false).await.map_err(broker_error)?.id;
    Ok(format!("_results/{topic}@{id}").into())
}

/// Records that a view writes its results to this topic.
pub(super) async fn claim(shared: &Shared, topic: &str) -> Result<()> {
    shared.store()?.touch(&path(shared, topic).await?).await
}

/// Fails if the topic has ever had records, and no view has claimed it.
pub(super) async fn check_is_not_foreign(shared: &Shared, topic: &str) -> Result<()> {
    let client = shared.internal_client()?;
    let partitions = client.partitions(topic, None).await.map_err(broker_error)?;
    let ends = client.offsets(&partitions, At::Latest, false).await.map_err(broker_error)?;
    if ends.values().all(|end| *end == 0) || shared.store()?.exists(&path(shared, topic).await?).await? {
        return Ok(());
    }
    Err(ErrorKind::Exists.with_message(format!(
        "the topic {topic} has records that are not a view's; give the view another name, or add its results there by WITH (topic = '{topic}')"
    )))
}
