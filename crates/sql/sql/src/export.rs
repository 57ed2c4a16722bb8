//! Runs `COPY … TO` a file.
//!
//! Contract: if the query fails, no file is written or replaced. DataFusion's writers would finish their files when their input fails, so they
//! never see the failure, and are dropped instead.

use std::sync::Arc;

use datafusion::{
    error::Result,
    execution::SendableRecordBatchStream,
    physical_plan::{
        execute_stream, execution_plan::replace_children_if_necessary, stream::RecordBatchStreamAdapter,
    },
    prelude::DataFrame,
};
use futures_util::{StreamExt as _, TryStreamExt as _, future::pending, stream};
use tokio::sync::mpsc;

use crate::streamed::BatchStreamFactory;

pub(crate) async fn copy_to_file(copy: DataFrame) -> Result<SendableRecordBatchStream> {
    let (context, sink) = (Arc::new(copy.task_ctx()), copy.create_physical_plan().await?);
    let (query, (report, mut failure)) = (Arc::clone(sink.children()[0]), mpsc::channel(1));
    let rows = BatchStreamFactory::new(query.schema(), move |context| {
        let report = report.clone();
        let rows = stream::iter([execute_stream(Arc::clone(&query), context)]).try_flatten();
        Ok(rows.or_else(move |error| {
            let _ = report.try_send(error);
            pending()
        }))
    });
    let mut counts = execute_stream(replace_children_if_necessary(sink, vec![rows.plan()?])?, context)?;
    let schema = counts.schema();
    let count = async move {
        tokio::select! {
            Some(error) = failure.recv() => Some(Err(error)),
            count = counts.next() => count,
        }
    };
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(count).flat_map(stream::iter))))
}
