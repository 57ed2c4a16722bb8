//! Wraps a stream of rows as a table or as an execution plan. The stream is opaque to the optimizer, so its order is preserved.

use std::{fmt, sync::Arc};

use datafusion::{
    arrow::{array::RecordBatch, datatypes::SchemaRef},
    catalog::streaming::StreamingTable,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{
        ExecutionPlan,
        stream::RecordBatchStreamAdapter,
        streaming::{PartitionStream, StreamingTableExec},
    },
};
use futures_util::{Stream, TryStreamExt as _, stream};

/// A source of rows that calls `open` to create a new stream for each execution.
pub(crate) struct BatchStreamFactory<F> {
    schema: SchemaRef,
    open: F,
}

impl<F, S> BatchStreamFactory<F>
where
    F: Fn(Arc<TaskContext>) -> Result<S> + Send + Sync + 'static,
    S: Stream<Item = Result<RecordBatch>> + Send + 'static,
{
    pub(crate) fn new(schema: SchemaRef, open: F) -> Self {
        Self { schema, open }
    }

    pub(crate) fn table(self) -> Result<Arc<StreamingTable>> {
        Ok(Arc::new(StreamingTable::try_new(Arc::clone(&self.schema), vec![Arc::new(self)])?))
    }

    pub(crate) fn plan(self) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = Arc::clone(&self.schema);
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![Arc::new(self)], None, [], false, None)?))
    }
}

impl<F> fmt::Debug for BatchStreamFactory<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StreamSource")
    }
}

impl<F, S> PartitionStream for BatchStreamFactory<F>
where
    F: Fn(Arc<TaskContext>) -> Result<S> + Send + Sync + 'static,
    S: Stream<Item = Result<RecordBatch>> + Send + 'static,
{
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows = stream::iter([(self.open)(context)]).try_flatten();
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows))
    }
}
