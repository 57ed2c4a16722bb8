//! A view's status: its row in `SHOW QUERIES`, the warnings for queries that read it, and its metrics.
//!
//! Contract: all counts are committed values. Text that may quote a record is shown only to the owner and to callers who may read the
//! sources.

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::{DataType, SchemaRef},
    catalog::{Session, TableProvider},
    error::Result,
    logical_expr::{Expr, TableProviderFilterPushDown, TableType},
    physical_plan::ExecutionPlan,
};
use klamm_client::{At, Client};
use klamm_sql_core::legacy::Rules;
use klamm_sql_core::{Statement, Warnings, functions::time_type, zones};
use serde_json::{Value, json};

use super::{
    MaterializedView,
    checkpoint::{self, ViewProgress},
    view_name,
};
use crate::{Access, Error, ViewMetrics, error::broker_error, scope::Scope};

impl ViewProgress {
    /// Returns the metrics of the view with this id.
    pub(super) fn metrics(&self, id: &str) -> ViewMetrics {
        ViewMetrics {
            name: view_name(id).to_owned(),
            late: self.late as u64,
            undecoded: self.undecoded as u64,
        }
    }
}

/// Returns the columns of `SHOW QUERIES`.
pub(crate) fn status_columns() -> Vec<(&'static str, DataType)> {
    use DataType::{Int64, Utf8};
    let counts = ["lag", "read", "written", "late", "state_rows", "state_bytes"].map(|name| (name, Int64));
    let rest = [("watermark", time_type()), ("error", Utf8), ("undecoded", Int64), ("last_undecoded", Utf8)];
    [&[("name", Utf8), ("state", Utf8)][..], &counts, &rest].concat()
}

impl MaterializedView {
    /// Returns the view's row in `SHOW QUERIES`. It is read from the state topic, so any broker can report it.
    pub(crate) async fn status(&self, scope: &Scope, name: &str) -> Value {
        let read = async {
            let client = scope.shared.internal_client()?;
            let (position, error) = checkpoint::read_status(&client, &self.state_topic()).await?;
            let partitions = self.partitions(&client).await?;
            let starts = client.offsets(&partitions, At::Earliest, true).await.map_err(broker_error)?;
            let ends = client.offsets(&partitions, At::Latest, true).await.map_err(broker_error)?;
            let lag = ends.iter().map(|(partition, end)| {
                end - position
                    .offsets
                    .get(&self.partition_number(partition))
                    .map_or(0, |next| *next)
                    .max(starts[partition])
            });
            let state = match (self.is_paused, &error) {
                (true, _) => "paused",
                (false, Some(_)) => "failing",
                (false, None) => "running",
            };
            let sees_records = scope.caller.principal == self.owner.principal
                || self.sources().all(|source| scope.is_allowed(Access::Read, &source.topic));
            Result::<_>::Ok(json!({
                "name": name, "state": state, "lag": lag.sum::<i64>(),
                "read": position.read, "written": position.written, "late": position.late,
                "state_rows": position.state_rows, "state_bytes": position.state_bytes,
                "watermark": position.watermark.ms(), "error": error.filter(|_| sees_records),
                "undecoded": position.undecoded,
                "last_undecoded": position.last_undecoded.as_ref().filter(|_| sees_records),
            }))
        };
        read.await.unwrap_or_else(
            |error| json!({"name": name, "state": "failing", "error": Error::from(error).message}),
        )
    }

    /// Wraps the view's table, so that a statement that scans it is warned about missing or truncated results.
    pub(super) fn with_warnings(
        &self,
        scope: &Scope,
        table: Arc<dyn TableProvider>,
    ) -> Arc<dyn TableProvider> {
        let Ok(client) = scope.shared.internal_client() else { return table };
        Arc::new(TableWithWarnings {
            table,
            view: self.clone(),
            client,
            warnings: Arc::clone(&scope.progress.warnings),
        })
    }
}

/// A view's table that checks the view's state and issues warnings when it is scanned. A statement that only lists tables gets no warning.
struct TableWithWarnings {
    table: Arc<dyn TableProvider>,
    view: MaterializedView,
    client: Client,
    warnings: Arc<Warnings>,
}

impl TableWithWarnings {
    async fn warn(&self) -> Result<()> {
        // Request the topic's metadata first, because that fails immediately if no broker is running.
        self.client.topic(&self.view.state_topic(), false).await.map_err(broker_error)?;
        let (ViewProgress { late, undecoded, has_cut_times, .. }, error) =
            checkpoint::read_status(&self.client, &self.view.state_topic()).await?;
        let problems = [
            (error.is_some(), "is failing, so it lacks newer records".to_owned()),
            (late > 0, format!("has left out records that were late or had no time: {late}")),
            (
                undecoded > 0,
                format!(
                    "has records that were not fully decoded, or deleted before it read them: {undecoded}"
                ),
            ),
        ];
        for (_, problem) in problems.iter().filter(|(applies, _)| *applies) {
            self.warnings.note(&format!("the view {} {problem}; see SHOW QUERIES", view_name(&self.view.id)));
        }
        if !self.view.has_standard_rules
            && zones::rewrite_at_time_zone(
                &mut Statement::one(&self.view.current_query()?)?.parse()?,
                Rules::DataFusion,
            )
        {
            self.warnings.note(&format!(
                "the view {} is from an earlier release, so its times and windows are in UTC despite AT TIME ZONE; drop it and create it again",
                view_name(&self.view.id)
            ));
        }
        if has_cut_times {
            self.warnings.note(&format!(
                "the view {} has cut times to microseconds; to keep their nanoseconds, cast them to TEXT in its query",
                view_name(&self.view.id)
            ));
        }
        Ok(())
    }
}

impl fmt::Debug for TableWithWarnings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.table.fmt(f)
    }
}

#[async_trait]
impl TableProvider for TableWithWarnings {
    fn schema(&self) -> SchemaRef {
        self.table.schema()
    }

    fn table_type(&self) -> TableType {
        self.table.table_type()
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        self.table.supports_filters_pushdown(filters)
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        if let Err(error) = self.warn().await {
            let (name, reason) = (view_name(&self.view.id), Error::from(error).message);
            self.warnings
                .note(&format!("the view {name} may lack records, since its state can't be read: {reason}"));
        }
        self.table.scan(state, projection, filters, limit).await
    }
}
