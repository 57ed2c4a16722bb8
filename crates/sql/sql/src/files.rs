//! Parquet, Avro, CSV and JSON files, in folders and in object stores.
//!
//! Invariant: every location that a statement names passes [`Shared::admit_file`](crate::shared::Shared::admit_file), and only files below it
//! are read.
//!
//! Code map: `listing` finds each `file` and `format` its format; `hive` makes columns of their folders, and `union` of their schemas. `table`
//! scans them through `parquet`, `avro` or `text`, which reads `chunks`, several at a time with `parallel`. `calls` gives `read_csv(…)` and its kin.

mod avro;
mod calls;
mod chunks;
mod file;
mod format;
mod hive;
mod listing;
mod parallel;
mod parquet;
mod table;
mod text;
mod union;

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::{DataType, Fields},
    catalog::{TableProvider, TableProviderFactory as _},
    common::{internal_err, plan_err},
    datasource::listing_table_factory::ListingTableFactory,
    error::Result,
    logical_expr::{CreateExternalTable, DdlStatement, LogicalPlan},
};
use klamm_sql_core::text_files::{ReadOptions, TextFormat};

use self::{format::Format, table::FileTable};
use crate::{Access, ErrorKind, scope::Scope};

/// What a statement says about some files.
#[derive(Default)]
struct Request {
    locations: Vec<String>,
    /// None if their names or their first bytes are to show it.
    format: Option<Format>,
    options: ReadOptions,
    /// Then a folder's subfolders are only read if they are partitions, and those are text.
    is_external: bool,
    /// The declared columns of JSON.
    declared: Option<Fields>,
}

impl Scope {
    /// The table in `FROM 'trips/*.parquet'`. None if there is no such file, and the name may as well be a topic's.
    pub(crate) async fn file_table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let request = Request { locations: vec![name.to_owned()], ..Request::default() };
        if Format::of_name(name).is_some() || name.contains(['/', '*']) {
            return self.requested_table(request).await.map(Some);
        }
        if !name.contains('.') || self.shared.admit_file(&self.caller, Access::Read, name).is_err() {
            return Ok(None);
        }
        Box::pin(FileTable::open(self, request)).await
    }

    /// The table of a `CREATE EXTERNAL TABLE`.
    pub(crate) async fn external_table(&self, plan: &LogicalPlan) -> Result<Arc<dyn TableProvider>> {
        let LogicalPlan::Ddl(DdlStatement::CreateExternalTable(table)) = plan else {
            return internal_err!("no external table");
        };
        if table.unbounded {
            return plan_err!("an external table can't be UNBOUNDED: use a topic");
        }
        for location in &table.locations {
            self.shared.admit_file(&self.caller, Access::Read, location)?;
        }
        let (mut table, request) = (CreateExternalTable::clone(table), request_of(table)?);
        if let Some(request) = request {
            if let Some(found) = Box::pin(FileTable::open(self, request)).await? {
                return Ok(found);
            }
            // There are no files yet.
            table.options.clear();
        }
        let default = match Format::of_name(&format!(".{}", table.file_type)) {
            Some(Format::Text(TextFormat::Csv)) => Some(("format.newlines_in_values", "true")),
            Some(Format::Parquet) => Some(("format.coerce_int96", parquet::INT96_UNIT)),
            _ => None,
        };
        if let Some((name, value)) = default {
            table.options.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        ListingTableFactory::new().create(&self.context.state(), &table).await
    }

    async fn requested_table(&self, request: Request) -> Result<Arc<dyn TableProvider>> {
        let missing = format!("there is no file {}", request.locations.join(", "));
        Box::pin(FileTable::open(self, request)).await?.ok_or_else(|| ErrorKind::NotFound.because(missing))
    }
}

/// None if the table has something that only DataFusion's readers know.
fn request_of(table: &CreateExternalTable) -> Result<Option<Request>> {
    let (format, fields) = (Format::of_name(&format!(".{}", table.file_type)), table.schema.fields());
    let can_be_declared = format == Some(Format::Text(TextFormat::Json))
        && table.table_partition_cols.is_empty()
        && table.column_defaults.is_empty()
        && fields.iter().all(|field| field.is_nullable() && !matches!(field.data_type(), DataType::Map(..)));
    if format.is_none() || !table.order_exprs.is_empty() || !fields.is_empty() && !can_be_declared {
        return Ok(None);
    }
    let mut options = ReadOptions::default();
    for (name, value) in &table.options {
        let is_known = match name.strip_prefix("format.").filter(|_| matches!(format, Some(Format::Text(_))))
        {
            // The reader sees both.
            Some("compression" | "newlines_in_values") => true,
            // DataFusion also takes the number of a character.
            Some("delimiter" | "quote" | "escape") if value.parse::<u8>().is_ok() => false,
            Some(name) => options.try_set(name, value)?,
            None => false,
        };
        if !is_known {
            return Ok(None);
        }
    }
    let declared = (!fields.is_empty()).then(|| fields.clone());
    Ok(Some(Request { locations: table.locations.clone(), format, options, is_external: true, declared }))
}
