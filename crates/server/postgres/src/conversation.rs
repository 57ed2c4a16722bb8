//! The simple and extended query protocols. `pgwire`'s own handlers buffer a whole result in memory, so they are not used.
//!
//! Contract: as in PostgreSQL, the statements of one Query, and those up to a Sync, form an implicit transaction, and any error fails the
//! transaction. A write that is alone in it runs as its own transaction, which the session runs again after a conflict.

mod batch;
mod execute;

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    arrow::datatypes::{Schema, SchemaRef},
    common::ScalarValue,
};
use klamm_sql::{Answer, Description, Session, Statement, TransactionControl};
use pgwire::{
    api::Type,
    error::{PgWireError, PgWireResult},
    messages::{
        PgWireBackendMessage as BackendMessage, PgWireFrontendMessage as FrontendMessage,
        data::{NoData, ParameterDescription},
        extendedquery::{
            Bind, BindComplete, CloseComplete, Parse, ParseComplete, TARGET_TYPE_BYTE_STATEMENT,
        },
        response::{ReadyForQuery, TransactionStatus},
    },
};
use tokio::sync::Notify;

use self::batch::InsertBatch;
use crate::{
    access_mode::AccessMode,
    cursor::Cursor,
    decode,
    local::{Command, shown_setting},
    reflection, types,
    upload::{CopyUpload, UPLOAD_BYTES_MAX},
    wire::{
        ClientConnection, MESSAGE_BYTES_MAX, MessageReader, MessageWriter, sql_to_wire_error,
        stale_plan_error, user_error,
    },
};

/// The memory limit for one connection's prepared statements. Each is charged for its text plus [`STATEMENT_OVERHEAD_BYTES`].
const PREPARED_BYTES_MAX: usize = 8 << 20;
const STATEMENT_OVERHEAD_BYTES: usize = 4 << 10;
const PORTALS_MAX: usize = 16;

pub(crate) struct QueryHandler {
    session: Session,
    statements: BTreeMap<Option<String>, Arc<PreparedStatement>>,
    portals: BTreeMap<Option<String>, Portal>,
    batch: Option<InsertBatch>,
    mode: AccessMode,
    /// A `COPY … FROM STDIN` that is waiting for its rows.
    upload: Option<CopyUpload>,
}

struct PreparedStatement {
    command: Command,
    description: Description,
    parameters: Vec<Type>,
    /// The parameter types as the client has declared them.
    type_oids: Vec<u32>,
    bytes: usize,
}

/// A statement that is bound to its parameter values.
struct Portal {
    command: Command,
    values: Vec<ScalarValue>,
    formats: Vec<i16>,
    /// The result columns that were described to the client. `None` for a simple query, which sends the description with its rows.
    columns: Option<SchemaRef>,
    cursor: Option<Cursor>,
    /// `None` for a simple query.
    prepared: Option<Arc<PreparedStatement>>,
}

impl QueryHandler {
    pub(crate) fn new(mut session: Session, mode: AccessMode) -> Self {
        session.set_modes(mode.current());
        Self {
            session: session.with_transactions(),
            statements: BTreeMap::new(),
            portals: BTreeMap::new(),
            batch: None,
            mode,
            upload: None,
        }
    }

    pub(crate) async fn run(
        mut self,
        ClientConnection { input, output }: &mut ClientConnection,
        cancel: &Notify,
    ) -> PgWireResult<()> {
        self.send_ready_for_query(output).await?;
        let mut skips_to_sync = false;
        loop {
            let message = match input.next().await {
                Ok(FrontendMessage::Terminate(_)) => return Ok(()),
                Ok(FrontendMessage::Sync(_)) if skips_to_sync => {
                    skips_to_sync = false;
                    self.send_ready_for_query(output).await?;
                    continue;
                }
                // Discard the remaining messages of a `COPY` that has already failed.
                Ok(
                    FrontendMessage::CopyData(_)
                    | FrontendMessage::CopyDone(_)
                    | FrontendMessage::CopyFail(_),
                ) => continue,
                Ok(_) if skips_to_sync => continue,
                Ok(message) => message,
                Err(error) => return output.send_error("FATAL", error).await,
            };
            let is_last = matches!(message, FrontendMessage::Query(_) | FrontendMessage::Sync(_));
            let outcome = tokio::select! { biased;
                () = cancel.notified() => Err(user_error("57014", "the statement was cancelled")),
                outcome = Box::pin(self.handle_message_or_copy_data(message, is_last, input, output)) => outcome,
            };
            (self.upload, input.bytes_max) = (None, MESSAGE_BYTES_MAX);
            match outcome {
                Err(disconnected @ PgWireError::IoError(_)) => return Err(disconnected),
                Err(mut error) => {
                    (skips_to_sync, self.batch) = (!is_last, None);
                    self.session.fail_transaction().await;
                    if self.session.progress().take_interrupted_commit() {
                        error = user_error(
                            "08007",
                            "the commit was cancelled, and may or may not have taken effect",
                        );
                    }
                    output.send_error("ERROR", error).await?;
                }
                Ok(()) => {}
            }
            if is_last {
                self.send_ready_for_query(output).await?;
            }
        }
    }

    /// Handles one message, and the rows that follow a `COPY … FROM STDIN`. `is_last` is true if the message ends an implicit transaction.
    async fn handle_message_or_copy_data(
        &mut self,
        message: FrontendMessage,
        is_last: bool,
        input: &mut MessageReader,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        let is_sync = matches!(message, FrontendMessage::Sync(_));
        let writes = matches!(&message, FrontendMessage::Execute(execute)
            if self.portals.get(&execute.name).is_some_and(Portal::writes_at_once));
        let is_followed = writes && !input.is_sync_next().await?;
        let handled = async {
            if !self.batch_goes_on(&message, output) {
                self.run_batch(is_sync, output).await?;
            }
            if is_followed {
                self.session.begin_implicit().await;
            }
            self.handle_message(message, output).await
        };
        tokio::select! { biased;
            outcome = handled => outcome?,
            disconnected = input.closed() => return Err(disconnected.into()),
        }
        if let Some(upload) = self.upload.take() {
            self.receive_copy_data(upload, input, output).await?;
        }
        if is_last && self.session.transaction_status() == klamm_sql::TransactionStatus::Implicit {
            self.session.control(TransactionControl::Commit).await.map_err(sql_to_wire_error)?;
        }
        Ok(())
    }

    async fn receive_copy_data(
        &mut self,
        mut upload: CopyUpload,
        input: &mut MessageReader,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        input.bytes_max = UPLOAD_BYTES_MAX;
        loop {
            match input.next().await? {
                FrontendMessage::CopyData(part) => upload.push(&part.data)?,
                FrontendMessage::CopyDone(_) => break,
                FrontendMessage::CopyFail(failure) => {
                    return Err(user_error("57014", format!("the client aborted COPY: {}", failure.message)));
                }
                FrontendMessage::Flush(_) | FrontendMessage::Sync(_) => {}
                _ => return Err(user_error("08P01", "expected the data of COPY")),
            }
        }
        let written = async {
            let (table, rows) = (upload.table.clone(), klamm_env::busy(move || upload.decode_batches())?);
            let result = self.session.insert_batches(table, rows).await.map_err(sql_to_wire_error)?;
            self.finish_write(result, |count| format!("COPY {count}"), output).await
        };
        tokio::select! { biased;
            written = written => written,
            disconnected = input.closed() => Err(disconnected.into()),
        }
    }

    async fn send_ready_for_query(&mut self, output: &mut MessageWriter) -> PgWireResult<()> {
        let status = match self.session.transaction_status() {
            klamm_sql::TransactionStatus::Open => TransactionStatus::Transaction,
            klamm_sql::TransactionStatus::Failed => TransactionStatus::Error,
            klamm_sql::TransactionStatus::Idle | klamm_sql::TransactionStatus::Implicit => {
                self.portals.clear();
                TransactionStatus::Idle
            }
        };
        output.send(BackendMessage::ReadyForQuery(ReadyForQuery::new(status))).await
    }

    async fn handle_message(
        &mut self,
        message: FrontendMessage,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        let no_portal = || user_error("34000", "there is no such portal");
        let response = match message {
            FrontendMessage::Query(query) => {
                let commands = parse_commands(&query.query)?;
                if commands
                    .iter()
                    .rev()
                    .skip(1)
                    .any(|command| matches!(command, Command::Copy(copy) if copy.target.is_some()))
                {
                    return Err(user_error(
                        "0A000",
                        "COPY … FROM STDIN has to be the last statement of a query",
                    ));
                }
                let count = commands.len();
                for (number, command) in (1..).zip(commands) {
                    if number < count
                        && matches!(&command, Command::Sql(statement) if !is_plain_query(statement))
                    {
                        self.session.begin_implicit().await;
                    }
                    let mut portal = Portal {
                        command,
                        values: Vec::new(),
                        formats: Vec::new(),
                        columns: None,
                        cursor: None,
                        prepared: None,
                    };
                    self.execute(&mut portal, usize::MAX, output).await?;
                }
                return Ok(());
            }
            FrontendMessage::Parse(parse) => {
                self.prepare(parse).await.map(|()| BackendMessage::ParseComplete(ParseComplete::new()))?
            }
            FrontendMessage::Bind(bind) => {
                self.bind(bind).map(|()| BackendMessage::BindComplete(BindComplete::new()))?
            }
            FrontendMessage::Describe(describe) if describe.target_type == TARGET_TYPE_BYTE_STATEMENT => {
                let prepared = self.prepared_statement(&describe.name)?;
                output
                    .enqueue(BackendMessage::ParameterDescription(ParameterDescription::new(
                        prepared.parameters.iter().map(Type::oid).collect(),
                    )))
                    .await?;
                describe_rows(prepared.description.columns.as_ref(), &[])?
            }
            FrontendMessage::Describe(describe) => {
                let portal = self.portals.get_mut(&describe.name).ok_or_else(no_portal)?;
                // Inferred columns are final only once the query has started, so start it now. A write is exempt: its columns are fixed.
                if let (Command::Sql(statement), Some(_), None) =
                    (&portal.command, &portal.columns, &portal.cursor)
                    && portal.prepared.as_ref().is_some_and(|prepared| !prepared.description.writes)
                {
                    let result = self
                        .session
                        .run(statement.clone(), portal.values.clone())
                        .await
                        .map_err(sql_to_wire_error)?;
                    if portal.formats.len() > 1 {
                        portal.check_columns(&result)?;
                    }
                    portal.columns = Some(Arc::clone(result.schema()));
                    portal.cursor = Some(Cursor::new(result));
                }
                describe_rows(portal.columns.as_ref(), &portal.formats)?
            }
            FrontendMessage::Execute(execute) => {
                let mut portal = self.portals.remove(&execute.name).ok_or_else(no_portal)?;
                if portal.inserted_rows().is_some() {
                    return self.add_to_batch(portal, output).await;
                }
                self.execute(
                    &mut portal,
                    if execute.max_rows > 0 { execute.max_rows as usize } else { usize::MAX },
                    output,
                )
                .await?;
                if portal.cursor.is_some() {
                    self.portals.insert(execute.name, portal);
                }
                return Ok(());
            }
            FrontendMessage::Close(close) => {
                match close.target_type {
                    TARGET_TYPE_BYTE_STATEMENT => _ = self.statements.remove(&close.name),
                    _ => _ = self.portals.remove(&close.name),
                }
                BackendMessage::CloseComplete(CloseComplete::new())
            }
            FrontendMessage::Flush(_) => return output.flush().await,
            FrontendMessage::Sync(_) => return Ok(()),
            _ => return Err(user_error("08P01", "this message was not expected")),
        };
        output.enqueue(response).await
    }

    fn prepared_statement(&self, name: &Option<String>) -> PgWireResult<Arc<PreparedStatement>> {
        self.statements
            .get(name)
            .cloned()
            .ok_or_else(|| user_error("26000", "there is no such prepared statement"))
    }

    async fn prepare(&mut self, parse: Parse) -> PgWireResult<()> {
        self.statements.remove(&parse.name);
        // Some drivers parse the unnamed statement again for each row of a batch.
        if let Some(same) = self.batch.as_ref().and_then(|batch| batch.prepared_as(&parse)) {
            self.statements.insert(None, same);
            return Ok(());
        }
        let Ok([command]) = <[_; 1]>::try_from(parse_commands(&parse.query)?) else {
            return Err(user_error("42601", "only one statement can be prepared at a time"));
        };
        let mut declared = match &command {
            Command::Sql(statement) => reflection::parameter_types(statement),
            _ => Vec::new(),
        };
        declared.resize(declared.len().max(parse.type_oids.len()), None);
        for (declared, oid) in declared.iter_mut().zip(&parse.type_oids) {
            *declared = Type::from_oid(*oid).filter(|known| *known != Type::UNKNOWN).or(declared.take());
        }
        let declared_arrow_types =
            declared.iter().map(|declared| types::arrow_type(declared.as_ref()?)).collect();
        let description = match &command {
            Command::Sql(statement) => self
                .session
                .describe(statement.clone(), declared_arrow_types)
                .await
                .map_err(sql_to_wire_error)?,
            Command::ShowMode(name) => self
                .session
                .describe(shown_setting(name, "")?, Vec::new())
                .await
                .map_err(sql_to_wire_error)?,
            _ => Description::default(),
        };
        let inferred = description.parameters.iter().enumerate();
        let parameters: Vec<_> = inferred
            .map(|(index, inferred)| {
                declared
                    .get(index)
                    .cloned()
                    .flatten()
                    .unwrap_or_else(|| inferred.as_ref().map_or(Type::TEXT, types::wire_type))
            })
            .collect();
        let bytes = STATEMENT_OVERHEAD_BYTES
            + parse.query.len()
            + parse.name.as_ref().map_or(0, String::len)
            + size_of_val(&*parameters);
        if self.statements.values().map(|prepared| prepared.bytes).sum::<usize>() + bytes > PREPARED_BYTES_MAX
        {
            return Err(user_error("54000", "the connection has too many prepared statements; close some"));
        }
        self.statements.insert(
            parse.name,
            Arc::new(PreparedStatement {
                command,
                description,
                parameters,
                type_oids: parse.type_oids,
                bytes,
            }),
        );
        Ok(())
    }

    fn bind(&mut self, bind: Bind) -> PgWireResult<()> {
        self.portals.remove(&bind.portal_name);
        if self.portals.len() == PORTALS_MAX {
            return Err(user_error("54000", "the connection has too many open results; close some"));
        }
        let prepared = self.prepared_statement(&bind.statement_name)?;
        let PreparedStatement { command, description, parameters, .. } = &*prepared;
        let values = decode::decode_parameters(&bind, parameters)?;
        self.portals.insert(
            bind.portal_name,
            Portal {
                command: command.clone(),
                values,
                formats: bind.result_column_format_codes,
                columns: description.columns.clone(),
                cursor: None,
                prepared: Some(Arc::clone(&prepared)),
            },
        );
        Ok(())
    }
}

impl Portal {
    /// Returns the number of rows that the statement inserts, if it can join a batch.
    fn inserted_rows(&self) -> Option<u64> {
        self.prepared.as_ref()?.description.inserted_rows
    }

    /// Returns true if an Execute of the portal writes, and not as part of a batch.
    fn writes_at_once(&self) -> bool {
        let writes = self.prepared.as_ref().is_some_and(|prepared| prepared.description.writes);
        writes && self.cursor.is_none() && self.inserted_rows().is_none()
    }

    /// Fails if the columns of the result differ from those that were described to the client.
    fn check_columns(&self, result: &Answer) -> PgWireResult<()> {
        let wire_columns = |schema: &Schema| -> Vec<_> {
            schema
                .fields()
                .iter()
                .map(|field| (field.name().clone(), types::wire_type(field.data_type())))
                .collect()
        };
        match &self.columns {
            Some(expected) if wire_columns(expected) != wire_columns(result.schema()) => {
                Err(stale_plan_error())
            }
            _ => Ok(()),
        }
    }
}

fn is_plain_query(statement: &Statement) -> bool {
    matches!(statement.words()[..], ["select" | "show" | "values" | "describe", ..])
}

fn parse_commands(text: &str) -> PgWireResult<Vec<Command>> {
    let statements = Statement::split(text).map_err(sql_to_wire_error)?;
    if statements.is_empty() {
        Ok(vec![Command::Empty])
    } else {
        statements.into_iter().map(Command::from_statement).collect()
    }
}

fn describe_rows(columns: Option<&SchemaRef>, formats: &[i16]) -> PgWireResult<BackendMessage> {
    let Some(columns) = columns else { return Ok(BackendMessage::NoData(NoData::new())) };
    types::row_description(columns, formats).map(BackendMessage::RowDescription)
}
