//! Runs the command of a portal, and sends its rows or its tag.
//!
//! Contract: a portal that has a cursor goes on with it, and does not run its statement again.

use datafusion::arrow::{array::AsArray as _, datatypes::UInt64Type};
use klamm_sql::Answer;
use pgwire::{
    error::PgWireResult,
    messages::{PgWireBackendMessage as Told, copy::CopyInResponse, response::EmptyQueryResponse},
};

use super::{Conversation, Portal, described};
use crate::{
    copy::{Copy, Form},
    cursor::Cursor,
    local::{Command, tag},
    upload::Upload,
    wire::{Output, of_sql, refusal},
};

impl Conversation {
    pub(super) async fn execute(
        &mut self,
        portal: &mut Portal,
        rows_max: usize,
        output: &mut Output,
    ) -> PgWireResult<()> {
        if let Some(cursor) = &mut portal.cursor {
            return cursor.send(&portal.formats, rows_max, output).await;
        }
        let tag = match &portal.command {
            Command::Sql(statement) => {
                let answer = self
                    .session
                    .run(statement.clone(), std::mem::take(&mut portal.values))
                    .await
                    .map_err(of_sql)?;
                if !answer.is_query() {
                    return self.finish(answer, |count| tag(statement, count), output).await;
                }
                portal.check_columns(&answer)?;
                if portal.columns.is_none() {
                    output.add(described(Some(answer.schema()), &portal.formats)?).await?;
                }
                return portal
                    .cursor
                    .insert(Cursor::new(answer))
                    .send(&portal.formats, rows_max, output)
                    .await;
            }
            Command::Copy(copy) => return self.copy(copy, output).await,
            Command::Close(name) => {
                self.portals.retain(|known, _| name.is_some() && known != name);
                "CLOSE CURSOR"
            }
            Command::Unapplied(warning) => {
                output.warn(warning).await?;
                "SET"
            }
            Command::Empty => return output.add(Told::EmptyQueryResponse(EmptyQueryResponse::new())).await,
            Command::Begin => {
                self.transaction.get_or_insert(false);
                "BEGIN"
            }
            Command::Commit => {
                self.transaction = None;
                "COMMIT"
            }
            Command::Rollback { to_savepoint } => {
                match if *to_savepoint { self.transaction } else { self.transaction.take() } {
                    Some(true) => {
                        return Err(refusal(
                            "0A000",
                            "nothing was rolled back: each statement commits by itself",
                        ));
                    }
                    _ => "ROLLBACK",
                }
            }
            Command::LimitTime(time_max) => {
                self.session.limit_time(*time_max);
                "SET"
            }
            Command::Deallocate(name) => {
                self.statements.retain(|known, _| name.is_some() && known != name);
                "DEALLOCATE"
            }
            Command::Ignored(tag) => tag,
        };
        output.complete(tag, &[]).await
    }

    /// Waits for a statement that is no query. `tag` gets the number of rows that it wrote.
    pub(super) async fn finish(
        &mut self,
        mut answer: Answer,
        tag: impl FnOnce(u64) -> String,
        output: &mut Output,
    ) -> PgWireResult<()> {
        self.transaction = self.transaction.and(Some(true));
        let mut count = 0;
        while let Some(rows) = answer.next().await.map_err(of_sql)? {
            let counts =
                rows.column_by_name("count").and_then(|counts| counts.as_primitive_opt::<UInt64Type>());
            count += counts.into_iter().flatten().flatten().sum::<u64>();
        }
        output.complete(&tag(count), answer.warnings()).await
    }

    async fn copy(&mut self, Copy { query, target, layout }: &Copy, output: &mut Output) -> PgWireResult<()> {
        let Some(table) = target else {
            let answer = self.session.run(query.clone(), Vec::new()).await.map_err(of_sql)?;
            return Cursor::new(answer).copy(layout, output).await;
        };
        let columns = self.session.describe(query.clone(), Vec::new()).await.map_err(of_sql)?.columns;
        let upload = Upload::new(table.clone(), &columns.expect("it is a SELECT"), layout.clone());
        let (width, is_binary) = (upload.columns.fields().len(), layout.form == Form::Binary);
        self.upload = Some(upload);
        output
            .send(Told::CopyInResponse(CopyInResponse::new(
                is_binary.into(),
                width as i16,
                vec![is_binary.into(); width],
            )))
            .await
    }
}
