//! Results on their way to a view's table. The table is written beside the steps, and less often.
//!
//! Invariant: results stay in the view's state until the table has them, and the table gets only committed ones.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use datafusion::{arrow::array::RecordBatch, common::runtime::JoinSet, error::Result};

use super::{Emit, View, checkpoint::results_record, drift, emit::Output, results};
use crate::{ErrorKind, delta::Delta, scope::Scope};

/// The least time between two writes to the table. After a slow write, the interval is four times its duration.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The view waits for its table while so many results wait.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// About the size of one record of results in the state's topic.
const RESULTS_BYTES: usize = 1 << 20;

pub(super) struct Outbox {
    scope: Arc<Scope>,
    table: Arc<Delta>,
    emit: Emit,
    waiting: BTreeMap<i64, RecordBatch>,
    /// The write under way. It returns the numbers of its results, and the time for the next write.
    writing: JoinSet<Result<(Vec<i64>, Duration)>>,
    next_write: Duration,
    /// Whether the files that the last writes have replaced are gone.
    is_tidy: bool,
}

impl Outbox {
    /// Writes what an earlier runner has left. So a view whose next step always fails still shows all that it has committed.
    pub(super) async fn open(
        scope: Arc<Scope>,
        view: &View,
        waiting: BTreeMap<i64, RecordBatch>,
    ) -> Result<Self> {
        let (table, next_write) = (scope.shared.store()?.table(&view.id), scope.shared.env.clock.monotonic());
        if !waiting.is_empty() {
            results::write(&scope, &table, view.emit, &waiting).await?;
        }
        Ok(Self {
            scope,
            table,
            emit: view.emit,
            waiting,
            writing: JoinSet::new(),
            next_write,
            is_tidy: false,
        })
    }

    /// Has the state forget the results that the table has by now, and keep the new ones.
    pub(super) async fn queue(&mut self, sequence: &mut i64, output: &mut Output) -> Result<()> {
        if let Some(written) =
            if self.is_full() { self.writing.join_next().await } else { self.writing.try_join_next() }
        {
            let (numbers, next_write) = written.map_err(|panic| ErrorKind::Internal.because(panic))??;
            (self.next_write, self.is_tidy) = (next_write, false);
            for number in numbers {
                self.waiting.remove(&number);
                output.state.push(results_record(number, None)?);
            }
        }
        for rows in &output.rows {
            let each = rows.num_rows().div_ceil(bytes(rows) / RESULTS_BYTES + 1).max(1);
            for first in (0..rows.num_rows()).step_by(each) {
                let part = rows.slice(first, each.min(rows.num_rows() - first));
                *sequence += 1;
                output.state.push(results_record(*sequence, Some(&part))?);
                self.waiting.insert(*sequence, part);
            }
        }
        Ok(())
    }

    /// Starts a write if one is due. Call it only when all that was queued is committed.
    pub(super) fn write(&mut self) {
        let (scope, table, began) =
            (Arc::clone(&self.scope), Arc::clone(&self.table), self.scope.shared.env.clock.monotonic());
        if self.waiting.is_empty() {
            if began > self.next_write + results::HISTORY && !std::mem::replace(&mut self.is_tidy, true) {
                tokio::spawn(table.tidy(Arc::new(scope.context.state())));
            }
        } else if self.writing.is_empty() && (began >= self.next_write || self.is_full()) {
            let (emit, waiting) = (self.emit, self.waiting.clone());
            self.writing.spawn(async move {
                results::write(&scope, &table, emit, &waiting).await?;
                let now = scope.shared.env.clock.monotonic();
                Ok((waiting.into_keys().collect(), now + WRITE_INTERVAL_MIN.max((now - began) * 4)))
            });
        }
    }

    /// Whether doubles hold all whole numbers that this column of the results has had.
    pub(super) async fn is_exact(&self, column: &str) -> Result<bool> {
        Ok(self.waiting.values().all(|rows| drift::is_exact(&rows[column]))
            && results::is_exact(&self.scope, &self.table, column).await?)
    }

    fn is_full(&self) -> bool {
        self.waiting.values().map(bytes).sum::<usize>() > WAITING_BYTES_MAX
    }
}

/// Without what a slice shares with others.
fn bytes(rows: &RecordBatch) -> usize {
    rows.columns().iter().map(|column| column.to_data().get_slice_memory_size().unwrap_or_default()).sum()
}
