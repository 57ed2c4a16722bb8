//! Runs the command of a portal, and sends its rows or its command tag.
//!
//! Contract: a portal that has a cursor resumes from it, and does not run its statement again.

use datafusion::arrow::{array::AsArray as _, datatypes::UInt64Type};
use klamm_sql::{Answer, Statement, TransactionControl, TransactionModes, TransactionStatus};
use pgwire::{
    error::PgWireResult,
    messages::{PgWireBackendMessage as BackendMessage, copy::CopyInResponse, response::EmptyQueryResponse},
};

use super::{Portal, QueryHandler, describe_rows};
use crate::{
    access_mode::{AccessMode, ModeChange},
    copy::{CopyFormat, CopyStatement},
    cursor::Cursor,
    local::{Command, command_tag, shown_setting},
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
        if self.session.transaction_status() == TransactionStatus::Failed
            && !matches!(portal.command, Command::Control(_) | Command::Empty)
        {
            return Err(user_error(
                "25P02",
                "the transaction has failed, and ignores statements until ROLLBACK",
            ));
        }
        if let Some(cursor) = &mut portal.cursor {
            return cursor.send(&portal.formats, rows_max, output).await;
        }
        if let Command::ShowMode(name) = portal.command {
            portal.command = Command::Sql(shown_setting(name, self.mode.show(name))?);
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
                let cursor = portal.cursor.insert(Cursor::new(result));
                cursor.write = Some(statement.clone()).filter(has_returning);
                return cursor.send(&portal.formats, rows_max, output).await;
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
            Command::Control(control) => self.control(control, output).await?,
            Command::ShowMode(_) => unreachable!("it has become a query"),
            Command::SetMode(change) => {
                self.change_mode(|mode| mode.change(*change));
                "SET"
            }
            Command::Reset { discards } => {
                self.change_mode(|mode| mode.change(ModeChange::Timeout { time_max: None, is_local: false }));
                self.change_mode(|mode| mode.change(ModeChange::Reset { access: true, isolation: true }));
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

    /// Returns the command tag.
    async fn control(
        &mut self,
        control: &TransactionControl,
        output: &mut MessageWriter,
    ) -> PgWireResult<&'static str> {
        use TransactionControl::{Begin, Commit, Release, Rollback, RollbackTo, Savepoint};
        let has_failed = self.session.transaction_status() == TransactionStatus::Failed;
        let (tag, control) = match control {
            Begin(declared) => {
                self.change_mode(|mode| mode.begin(*declared));
                // `AccessMode` has the modes, because `SET` can still change them.
                ("BEGIN", Begin(TransactionModes::default()))
            }
            Commit if !has_failed => ("COMMIT", Commit),
            Commit | Rollback => ("ROLLBACK", Rollback),
            Savepoint(_) => ("SAVEPOINT", control.clone()),
            Release(_) => ("RELEASE", control.clone()),
            RollbackTo(_) => ("ROLLBACK", control.clone()),
        };
        if matches!(control, Commit | Rollback) {
            self.change_mode(|mode| mode.end(control == Commit));
            self.portals.clear();
        }
        if let Some(warning) = self.session.control(control).await.map_err(sql_to_wire_error)? {
            output.warn(&warning).await?;
        }
        Ok(tag)
    }

    fn change_mode(&mut self, change: impl FnOnce(&mut AccessMode)) {
        change(&mut self.mode);
        self.session.set_modes(self.mode.current());
        self.session.limit_time(self.mode.time_max());
    }

    /// Runs a statement that is not a query to completion, and sends its command tag. `format_tag` receives the number of rows written.
    pub(super) async fn finish_write(
        &mut self,
        mut result: Answer,
        format_tag: impl FnOnce(u64) -> String,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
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

fn has_returning(statement: &Statement) -> bool {
    let words = statement.words();
    matches!(words[..], ["insert" | "update" | "delete" | "with", ..]) && words.contains(&"returning")
}
