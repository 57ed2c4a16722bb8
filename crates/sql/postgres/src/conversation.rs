//! The simple and the extended query protocol. `pgwire`'s own handlers keep a whole result in memory, so they are not used.
//!
//! Contract: each statement commits by itself. `BEGIN` and `COMMIT` are accepted, since drivers send them. A `ROLLBACK` after a write fails.

mod execute;

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    arrow::datatypes::{Schema, SchemaRef},
    common::ScalarValue,
};
use klamm_sql::{Answer, Description, Session, Statement};
use pgwire::{
    api::Type,
    error::{PgWireError, PgWireResult},
    messages::{
        PgWireBackendMessage as Told, PgWireFrontendMessage as Asked,
        data::{NoData, ParameterDescription},
        extendedquery::{
            Bind, BindComplete, CloseComplete, Parse, ParseComplete, TARGET_TYPE_BYTE_STATEMENT,
        },
        response::{ReadyForQuery, TransactionStatus},
    },
};
use tokio::sync::Notify;

use crate::{
    cursor::Cursor,
    decode,
    local::Command,
    reflection, types,
    upload::{UPLOAD_BYTES_MAX, Upload},
    wire::{Input, MESSAGE_BYTES_MAX, Output, Wire, of_sql, refusal, stale_plan},
};

/// What a connection may keep of prepared statements. Each counts with its text and [`STATEMENT_BYTES`].
const PREPARED_BYTES_MAX: usize = 8 << 20;
const STATEMENT_BYTES: usize = 4 << 10;
const PORTALS_MAX: usize = 16;

pub(crate) struct Conversation {
    session: Session,
    statements: BTreeMap<Option<String>, Arc<Prepared>>,
    portals: BTreeMap<Option<String>, Portal>,
    /// After a `BEGIN`: whether something was written since.
    transaction: Option<bool>,
    /// A `COPY … FROM STDIN` that waits for its rows.
    upload: Option<Upload>,
}

struct Prepared {
    command: Command,
    description: Description,
    parameters: Vec<Type>,
    bytes: usize,
}

/// A statement with its values.
struct Portal {
    command: Command,
    values: Vec<ScalarValue>,
    formats: Vec<i16>,
    /// The columns that the client was promised. A simple query tells them with its rows.
    columns: Option<SchemaRef>,
    cursor: Option<Cursor>,
}

impl Conversation {
    pub(crate) fn new(session: Session) -> Self {
        Self {
            session,
            statements: BTreeMap::new(),
            portals: BTreeMap::new(),
            transaction: None,
            upload: None,
        }
    }

    pub(crate) async fn run(
        mut self,
        Wire { input, output }: &mut Wire,
        cancel: &Notify,
    ) -> PgWireResult<()> {
        self.ready(output).await?;
        let mut skips_to_sync = false;
        loop {
            let message = match input.next().await {
                Ok(Asked::Terminate(_)) => return Ok(()),
                Ok(Asked::Sync(_)) => {
                    skips_to_sync = false;
                    self.ready(output).await?;
                    continue;
                }
                // The rest of a `COPY` that has failed.
                Ok(Asked::CopyData(_) | Asked::CopyDone(_) | Asked::CopyFail(_)) => continue,
                Ok(_) if skips_to_sync => continue,
                Ok(message) => message,
                Err(error) => return output.fail("FATAL", error).await,
            };
            let is_simple = matches!(message, Asked::Query(_));
            let answered = tokio::select! { biased;
                () = cancel.notified() => Err(refusal("57014", "the statement was cancelled")),
                answered = self.converse(message, input, output) => answered,
            };
            (self.upload, input.bytes_max) = (None, MESSAGE_BYTES_MAX);
            match answered {
                Err(gone @ PgWireError::IoError(_)) => return Err(gone),
                Err(error) => {
                    skips_to_sync = !is_simple;
                    output.fail("ERROR", error).await?;
                }
                Ok(()) => {}
            }
            if is_simple {
                self.ready(output).await?;
            }
        }
    }

    /// Responds to a message, and takes the rows that follow it.
    async fn converse(&mut self, message: Asked, input: &mut Input, output: &mut Output) -> PgWireResult<()> {
        tokio::select! { biased;
            answered = self.answer(message, output) => answered?,
            gone = input.closed() => return Err(gone.into()),
        }
        let Some(mut upload) = self.upload.take() else { return Ok(()) };
        input.bytes_max = UPLOAD_BYTES_MAX;
        loop {
            match input.next().await? {
                Asked::CopyData(part) => upload.push(&part.data)?,
                Asked::CopyDone(_) => break,
                Asked::CopyFail(why) => {
                    return Err(refusal("57014", format!("COPY was given up: {}", why.message)));
                }
                Asked::Flush(_) | Asked::Sync(_) => {}
                _ => return Err(refusal("08P01", "expected the data of COPY")),
            }
        }
        let written = async {
            let (table, rows) = (upload.table.clone(), klamm_env::busy(move || upload.rows())?);
            let answer = self.session.insert_batches(table, rows).await.map_err(of_sql)?;
            self.finish(answer, |count| format!("COPY {count}"), output).await
        };
        tokio::select! { biased;
            written = written => written,
            gone = input.closed() => Err(gone.into()),
        }
    }

    async fn ready(&mut self, output: &mut Output) -> PgWireResult<()> {
        if self.transaction.is_none() {
            self.portals.clear();
        }
        let status =
            if self.transaction.is_some() { TransactionStatus::Transaction } else { TransactionStatus::Idle };
        output.send(Told::ReadyForQuery(ReadyForQuery::new(status))).await
    }

    async fn answer(&mut self, message: Asked, output: &mut Output) -> PgWireResult<()> {
        let no_portal = || refusal("34000", "there is no such portal");
        let told = match message {
            Asked::Query(query) => {
                let commands = commands(&query.query)?;
                if commands
                    .iter()
                    .rev()
                    .skip(1)
                    .any(|command| matches!(command, Command::Copy(copy) if copy.target.is_some()))
                {
                    return Err(refusal(
                        "0A000",
                        "COPY … FROM STDIN has to be the last statement of a query",
                    ));
                }
                for command in commands {
                    let mut portal = Portal {
                        command,
                        values: Vec::new(),
                        formats: Vec::new(),
                        columns: None,
                        cursor: None,
                    };
                    self.execute(&mut portal, usize::MAX, output).await?;
                }
                return Ok(());
            }
            Asked::Parse(parse) => {
                self.prepare(parse).await.map(|()| Told::ParseComplete(ParseComplete::new()))?
            }
            Asked::Bind(bind) => self.bind(bind).map(|()| Told::BindComplete(BindComplete::new()))?,
            Asked::Describe(describe) if describe.target_type == TARGET_TYPE_BYTE_STATEMENT => {
                let prepared = self.prepared(&describe.name)?;
                output
                    .add(Told::ParameterDescription(ParameterDescription::new(
                        prepared.parameters.iter().map(Type::oid).collect(),
                    )))
                    .await?;
                described(prepared.description.columns.as_ref(), &[])?
            }
            Asked::Describe(describe) => {
                let portal = self.portals.get_mut(&describe.name).ok_or_else(no_portal)?;
                // Inferred columns are certain only once the query has begun. `EXPLAIN` has fixed ones, and may write.
                if let (Command::Sql(statement), Some(_), None) =
                    (&portal.command, &portal.columns, &portal.cursor)
                    && !statement.words().starts_with(&["explain"])
                {
                    let answer =
                        self.session.run(statement.clone(), portal.values.clone()).await.map_err(of_sql)?;
                    if portal.formats.len() > 1 {
                        portal.check_columns(&answer)?;
                    }
                    portal.columns = Some(Arc::clone(answer.schema()));
                    portal.cursor = Some(Cursor::new(answer));
                }
                described(portal.columns.as_ref(), &portal.formats)?
            }
            Asked::Execute(execute) => {
                let mut portal = self.portals.remove(&execute.name).ok_or_else(no_portal)?;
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
            Asked::Close(close) => {
                match close.target_type {
                    TARGET_TYPE_BYTE_STATEMENT => _ = self.statements.remove(&close.name),
                    _ => _ = self.portals.remove(&close.name),
                }
                Told::CloseComplete(CloseComplete::new())
            }
            Asked::Flush(_) => return output.flush().await,
            _ => return Err(refusal("08P01", "this message was not expected")),
        };
        output.add(told).await
    }

    fn prepared(&self, name: &Option<String>) -> PgWireResult<Arc<Prepared>> {
        self.statements
            .get(name)
            .cloned()
            .ok_or_else(|| refusal("26000", "there is no such prepared statement"))
    }

    async fn prepare(&mut self, parse: Parse) -> PgWireResult<()> {
        self.statements.remove(&parse.name);
        let Ok([command]) = <[_; 1]>::try_from(commands(&parse.query)?) else {
            return Err(refusal("42601", "only one statement can be prepared at a time"));
        };
        let mut declared = match &command {
            Command::Sql(statement) => reflection::parameter_types(statement),
            _ => Vec::new(),
        };
        declared.resize(declared.len().max(parse.type_oids.len()), None);
        for (declared, oid) in declared.iter_mut().zip(&parse.type_oids) {
            *declared = Type::from_oid(*oid).filter(|known| *known != Type::UNKNOWN).or(declared.take());
        }
        let given = declared.iter().map(|declared| types::received(declared.as_ref()?)).collect();
        let description = match &command {
            Command::Sql(statement) => {
                self.session.describe(statement.clone(), given).await.map_err(of_sql)?
            }
            _ => Description::default(),
        };
        let wanted = description.parameters.iter().enumerate();
        let parameters: Vec<_> = wanted
            .map(|(at, wanted)| {
                declared
                    .get(at)
                    .cloned()
                    .flatten()
                    .unwrap_or_else(|| wanted.as_ref().map_or(Type::TEXT, types::sent))
            })
            .collect();
        let bytes = STATEMENT_BYTES
            + parse.query.len()
            + parse.name.as_ref().map_or(0, String::len)
            + size_of_val(&*parameters);
        if self.statements.values().map(|prepared| prepared.bytes).sum::<usize>() + bytes > PREPARED_BYTES_MAX
        {
            return Err(refusal("54000", "the connection has too many prepared statements; close some"));
        }
        self.statements.insert(parse.name, Arc::new(Prepared { command, description, parameters, bytes }));
        Ok(())
    }

    fn bind(&mut self, bind: Bind) -> PgWireResult<()> {
        self.portals.remove(&bind.portal_name);
        if self.portals.len() == PORTALS_MAX {
            return Err(refusal("54000", "the connection has too many open results; close some"));
        }
        let Prepared { command, description, parameters, .. } = &*self.prepared(&bind.statement_name)?;
        let values = decode::parameters(&bind, parameters)?;
        self.portals.insert(
            bind.portal_name,
            Portal {
                command: command.clone(),
                values,
                formats: bind.result_column_format_codes,
                columns: description.columns.clone(),
                cursor: None,
            },
        );
        Ok(())
    }
}

impl Portal {
    /// Fails if the client expects other columns.
    fn check_columns(&self, answer: &Answer) -> PgWireResult<()> {
        let sent = |schema: &Schema| -> Vec<_> {
            schema
                .fields()
                .iter()
                .map(|field| (field.name().clone(), types::sent(field.data_type())))
                .collect()
        };
        match &self.columns {
            Some(promised) if sent(promised) != sent(answer.schema()) => Err(stale_plan()),
            _ => Ok(()),
        }
    }
}

fn commands(text: &str) -> PgWireResult<Vec<Command>> {
    let statements = Statement::split(text).map_err(of_sql)?;
    if statements.is_empty() {
        Ok(vec![Command::Empty])
    } else {
        statements.into_iter().map(Command::of).collect()
    }
}

fn described(columns: Option<&SchemaRef>, formats: &[i16]) -> PgWireResult<Told> {
    let Some(columns) = columns else { return Ok(Told::NoData(NoData::new())) };
    types::description(columns, formats).map(Told::RowDescription)
}
