//! The simple and the extended query protocol. `pgwire`'s own handlers keep a whole result in memory, so they are not used.
//!
//! Contract: each statement commits by itself. `BEGIN` and `COMMIT` are accepted, since drivers send them. A `ROLLBACK` after a write fails.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    arrow::{array::RecordBatch, datatypes::SchemaRef},
    common::ScalarValue,
};
use klamm_sql::{Answer, Description, Session, Statement};
use pgwire::{
    api::{Type, portal::Format, results::FieldInfo},
    error::{PgWireError, PgWireResult},
    messages::{
        PgWireBackendMessage as Told, PgWireFrontendMessage as Asked,
        data::{NoData, ParameterDescription, RowDescription},
        extendedquery::{
            Bind, BindComplete, CloseComplete, Parse, ParseComplete, PortalSuspended,
            TARGET_TYPE_BYTE_STATEMENT,
        },
        response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus},
    },
};
use tokio::sync::Notify;

use crate::{
    local::{Command, tag},
    types,
    wire::{Output, Wire, of_sql, refusal},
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
    format: Format,
    /// The columns that the client was promised. A simple query tells them with its rows.
    columns: Option<SchemaRef>,
    cursor: Option<Cursor>,
}

/// A query that runs.
struct Cursor {
    answer: Answer,
    fields: Arc<Vec<FieldInfo>>,
    unsent: Option<RecordBatch>,
}

impl Conversation {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, statements: BTreeMap::new(), portals: BTreeMap::new(), transaction: None }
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
                Ok(_) if skips_to_sync => continue,
                Ok(message) => message,
                Err(error) => return output.fail("FATAL", error).await,
            };
            let is_simple = matches!(message, Asked::Query(_));
            let answered = tokio::select! { biased;
                () = cancel.notified() => Err(refusal("57014", "the statement was cancelled")),
                answered = self.answer(message, output) => answered,
                gone = input.closed() => Err(gone.into()),
            };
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
                for command in commands(&query.query)? {
                    let mut portal = Portal {
                        command,
                        values: Vec::new(),
                        format: Format::UnifiedText,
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
                described(prepared.description.columns.as_ref(), &Format::UnifiedText)?
            }
            Asked::Describe(describe) => {
                let portal = self.portals.get(&describe.name).ok_or_else(no_portal)?;
                described(portal.columns.as_ref(), &portal.format)?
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
        let declared: Vec<_> = parse
            .type_oids
            .iter()
            .map(|oid| Type::from_oid(*oid).filter(|known| *known != Type::UNKNOWN))
            .collect();
        let given = declared.iter().map(|declared| types::declared(declared.as_ref()?)).collect();
        let description = match &command {
            Command::Sql(statement) => {
                self.session.describe(statement.clone(), given).await.map_err(of_sql)?
            }
            _ => Description::default(),
        };
        let wanted = description.parameters.iter().enumerate();
        let parameters: Vec<_> = wanted
            .map(|(at, wanted)| {
                declared.get(at).cloned().flatten().unwrap_or_else(|| types::expected(wanted.as_ref()))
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
        let (values, format) = types::bound(&bind, parameters, &description.parameters)?;
        self.portals.insert(
            bind.portal_name,
            Portal {
                command: command.clone(),
                values,
                format,
                columns: description.columns.clone(),
                cursor: None,
            },
        );
        Ok(())
    }

    async fn execute(
        &mut self,
        portal: &mut Portal,
        rows_max: usize,
        output: &mut Output,
    ) -> PgWireResult<()> {
        if let Some(cursor) = &mut portal.cursor {
            return cursor.send(rows_max, output).await;
        }
        let tag = match &portal.command {
            Command::Sql(statement) => {
                let answer = self
                    .session
                    .run(statement.clone(), std::mem::take(&mut portal.values))
                    .await
                    .map_err(of_sql)?;
                if answer.is_query() {
                    return portal.open(answer, output).await?.send(rows_max, output).await;
                }
                self.transaction = self.transaction.and(Some(true));
                &tag(statement, answer.count().await.map_err(of_sql)?)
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
        output.add(Told::CommandComplete(CommandComplete::new(tag.to_owned()))).await
    }
}

impl Portal {
    async fn open(&mut self, answer: Answer, output: &mut Output) -> PgWireResult<&mut Cursor> {
        let fields = types::fields(answer.schema(), &self.format)?;
        match &self.columns {
            None => output.add(described(Some(answer.schema()), &self.format)?).await?,
            // The columns of a topic follow its records. Drivers know these words, and prepare the statement again.
            Some(promised)
                if types::fields(promised, &self.format)?
                    .iter()
                    .map(FieldInfo::datatype)
                    .ne(fields.iter().map(FieldInfo::datatype)) =>
            {
                return Err(refusal("0A000", "cached plan must not change result type"));
            }
            Some(_) => {}
        }
        Ok(self.cursor.insert(Cursor { answer, fields: Arc::new(fields), unsent: None }))
    }
}

impl Cursor {
    async fn send(&mut self, rows_max: usize, output: &mut Output) -> PgWireResult<()> {
        let mut sent = 0;
        while sent < rows_max {
            let next = if self.unsent.is_some() {
                self.unsent.take()
            } else {
                self.answer.next().await.map_err(of_sql)?
            };
            let Some(rows) = next else {
                return output
                    .add(Told::CommandComplete(CommandComplete::new(format!("SELECT {sent}"))))
                    .await;
            };
            let count = rows.num_rows().min(rows_max - sent);
            let (fields, first) = (Arc::clone(&self.fields), rows.slice(0, count));
            for row in self.answer.aside(move || types::rows(fields, &first)).await.map_err(of_sql)?? {
                output.add(Told::DataRow(row)).await?;
            }
            self.unsent = (count < rows.num_rows()).then(|| rows.slice(count, rows.num_rows() - count));
            sent += count;
        }
        output.add(Told::PortalSuspended(PortalSuspended::new())).await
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

fn described(columns: Option<&SchemaRef>, format: &Format) -> PgWireResult<Told> {
    let Some(columns) = columns else { return Ok(Told::NoData(NoData::new())) };
    Ok(Told::RowDescription(RowDescription::new(
        types::fields(columns, format)?.iter().map(Into::into).collect(),
    )))
}
