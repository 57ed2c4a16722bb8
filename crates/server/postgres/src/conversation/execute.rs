//! Runs the command of a portal, and sends its rows or its command tag.
//!
//! Contract: a portal that has a cursor resumes from it, and does not run its statement again.

use datafusion::arrow::{array::AsArray as _, datatypes::UInt64Type};
use klamm_sql::Answer;
use pgwire::{
    error::PgWireResult,
    messages::{PgWireBackendMessage as BackendMessage, copy::CopyInResponse, response::EmptyQueryResponse},
};

use super::{Portal, QueryHandler, describe_rows};
use crate::{
    access_mode::{AccessMode, ModeChange},
    copy::{CopyFormat, CopyStatement},
    cursor::Cursor,
    local::{Command, command_tag},
    upload::CopyUpload,
    wire::{MessageWriter, sql_to_wire_error, user_error},
};

impl QueryHandler {
    pub(super) async fn execute(
        &mut self,
        portal: &mut Portal,
        rows_max: usize,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        if let Some(cursor) = &mut portal.cursor {
            return cursor.send(&portal.formats, rows_max, output).await;
        }
        let tag = match &portal.command {
            Command::Sql(statement) => {
                let result = self
                    .session
                    .run(statement.clone(), std::mem::take(&mut portal.values))
                    .await
                    .map_err(sql_to_wire_error)?;
                if !result.is_query() {
                    return self.finish_write(result, |count| command_tag(statement, count), output).await;
                }
                portal.check_columns(&result)?;
                if portal.columns.is_none() {
                    output.enqueue(describe_rows(Some(result.schema()), &portal.formats)?).await?;
                }
                return portal
                    .cursor
                    .insert(Cursor::new(result))
                    .send(&portal.formats, rows_max, output)
                    .await;
            }
            Command::Copy(copy) => return self.start_copy(copy, output).await,
            Command::Close(name) => {
                self.portals.retain(|known, _| name.is_some() && known != name);
                "CLOSE CURSOR"
            }
            Command::UnappliedSet(warning) => {
                output.warn(warning).await?;
                "SET"
            }
            Command::Empty => {
                return output.enqueue(BackendMessage::EmptyQueryResponse(EmptyQueryResponse::new())).await;
            }
            Command::Begin(declared) => {
                self.change_mode(|mode| mode.begin(*declared));
                self.transaction_has_writes.get_or_insert(false);
                "BEGIN"
            }
            Command::Commit => {
                self.change_mode(AccessMode::end);
                self.transaction_has_writes = None;
                "COMMIT"
            }
            Command::Rollback { to_savepoint } => {
                if !to_savepoint {
                    self.change_mode(AccessMode::end);
                }
                match if *to_savepoint {
                    self.transaction_has_writes
                } else {
                    self.transaction_has_writes.take()
                } {
                    Some(true) => {
                        return Err(user_error(
                            "0A000",
                            "nothing was rolled back: each statement commits by itself",
                        ));
                    }
                    _ => "ROLLBACK",
                }
            }
            Command::SetTimeout(time_max) => {
                self.session.limit_time(*time_max);
                "SET"
            }
            Command::SetMode(change) => {
                self.change_mode(|mode| mode.change(*change));
                "SET"
            }
            Command::Reset { discards } => {
                self.session.limit_time(None);
                self.change_mode(|mode| mode.change(ModeChange::Session(None)));
                self.statements.retain(|_, _| !discards);
                if *discards { "DISCARD ALL" } else { "RESET" }
            }
            Command::Deallocate(name) => {
                self.statements.retain(|known, _| name.is_some() && known != name);
                "DEALLOCATE"
            }
            Command::Ignored(tag) => tag,
        };
        output.complete_command(tag, &[]).await
    }

    fn change_mode(&mut self, change: impl FnOnce(&mut AccessMode)) {
        change(&mut self.mode);
        self.session.set_read_only(self.mode.is_read_only());
    }

    /// Runs a statement that is not a query to completion, and sends its command tag. `format_tag` receives the number of rows written.
    pub(super) async fn finish_write(
        &mut self,
        mut result: Answer,
        format_tag: impl FnOnce(u64) -> String,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        self.transaction_has_writes = self.transaction_has_writes.and(Some(true));
        let mut count = 0;
        while let Some(rows) = result.next().await.map_err(sql_to_wire_error)? {
            let counts =
                rows.column_by_name("count").and_then(|counts| counts.as_primitive_opt::<UInt64Type>());
            count += counts.into_iter().flatten().flatten().sum::<u64>();
        }
        output.complete_command(&format_tag(count), result.warnings()).await
    }

    async fn start_copy(
        &mut self,
        CopyStatement { query, target, layout }: &CopyStatement,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        let Some(table) = target else {
            let result = self.session.run(query.clone(), Vec::new()).await.map_err(sql_to_wire_error)?;
            return Cursor::new(result).send_copy_data(layout, output).await;
        };
        let columns =
            self.session.describe(query.clone(), Vec::new()).await.map_err(sql_to_wire_error)?.columns;
        let upload = CopyUpload::new(table.clone(), &columns.expect("it is a SELECT"), layout.clone());
        let (width, is_binary) = (upload.columns.fields().len(), layout.format == CopyFormat::Binary);
        self.upload = Some(upload);
        output
            .send(BackendMessage::CopyInResponse(CopyInResponse::new(
                is_binary.into(),
                width as i16,
                vec![is_binary.into(); width],
            )))
            .await
    }
}
