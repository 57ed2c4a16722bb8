//! Joins consecutive executions of one `INSERT … VALUES` into one write, as drivers send them for `executemany` and `executeBatch`.
//!
//! Contract: the responses are held back until the write has succeeded. If it fails, the error is the response to the batch's first
//! Execute. The transaction then fails, as it would for any of the rows.

use std::{mem::take, sync::Arc};

use datafusion::common::ScalarValue;
use klamm_sql::Statement;
use pgwire::{
    error::PgWireResult,
    messages::{
        PgWireFrontendMessage as FrontendMessage,
        extendedquery::{Parse, TARGET_TYPE_BYTE_STATEMENT},
    },
};

use super::{Portal, PreparedStatement, QueryHandler};
use crate::{
    local::{Command, command_tag},
    wire::{MessageWriter, sql_to_wire_error},
};

/// A batch is written once its values and its held responses have this size.
const BATCH_BYTES_MAX: usize = 8 << 20;

pub(super) struct InsertBatch {
    statement: Statement,
    text: String,
    /// The prepared statement of the last execution. Those of others may have other parameter types.
    prepared: Arc<PreparedStatement>,
    executions: Vec<Vec<ScalarValue>>,
    bytes: usize,
}

impl InsertBatch {
    /// Returns the prepared statement that a Parse of the unnamed statement would create again.
    pub(super) fn prepared_as(&self, parse: &Parse) -> Option<Arc<PreparedStatement>> {
        let is_same =
            parse.name.is_none() && self.is_parsed_by(parse) && parse.type_oids == self.prepared.type_oids;
        is_same.then(|| Arc::clone(&self.prepared))
    }

    fn is_parsed_by(&self, parse: &Parse) -> bool {
        parse.query.trim().trim_end_matches(';') == self.text
    }
}

impl QueryHandler {
    /// Returns true if the message can be handled before the batch is written.
    pub(super) fn batch_goes_on(&self, message: &FrontendMessage, output: &MessageWriter) -> bool {
        let Some(batch) = &self.batch else { return true };
        let joins = |name| {
            self.portals.get(name).is_some_and(|portal| {
                portal.inserted_rows().is_some()
                    && matches!(&portal.command, Command::Sql(statement) if statement.to_string() == batch.text)
            })
        };
        batch.bytes + output.held_bytes() < BATCH_BYTES_MAX
            && match message {
                FrontendMessage::Bind(_) => true,
                FrontendMessage::Parse(parse) => batch.is_parsed_by(parse),
                FrontendMessage::Describe(describe) => {
                    describe.target_type == TARGET_TYPE_BYTE_STATEMENT || joins(&describe.name)
                }
                FrontendMessage::Execute(execute) => joins(&execute.name),
                _ => false,
            }
    }

    pub(super) async fn add_to_batch(
        &mut self,
        mut portal: Portal,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        let (rows, values) = (portal.inserted_rows().unwrap_or_default(), take(&mut portal.values));
        let (Command::Sql(statement), Some(prepared)) = (portal.command, portal.prepared) else {
            return Ok(());
        };
        let batch = self.batch.get_or_insert_with(|| InsertBatch {
            text: statement.to_string(),
            statement,
            prepared: Arc::clone(&prepared),
            executions: Vec::new(),
            bytes: 0,
        });
        batch.bytes += batch.text.len() + ScalarValue::size_of_vec(&values);
        batch.executions.push(values);
        batch.prepared = prepared;
        output.hold();
        output.complete_command(&command_tag(&batch.statement, rows), &[]).await
    }

    /// Writes the batch, if there is one. `is_last` is true if no other statement follows it before the Sync.
    pub(super) async fn run_batch(&mut self, is_last: bool, output: &mut MessageWriter) -> PgWireResult<()> {
        let Some(InsertBatch { statement, mut executions, .. }) = self.batch.take() else { return Ok(()) };
        if !is_last {
            self.session.begin_implicit().await;
        }
        let result = match &mut executions[..] {
            [values] => self.session.run(statement, take(values)).await,
            _ => self.session.run_repeatedly(statement, executions).await,
        };
        let mut result = result.map_err(sql_to_wire_error)?;
        while result.next().await.map_err(sql_to_wire_error)?.is_some() {}
        output.release();
        for warning in result.warnings() {
            output.warn(warning).await?;
        }
        Ok(())
    }
}
