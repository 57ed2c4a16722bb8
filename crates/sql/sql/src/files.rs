//! Reads Parquet, Avro, CSV and JSON files from local directories and object stores.
//!
//! Invariant: every location that a statement names passes [`Shared::authorize_file_access`](crate::shared::Shared::authorize_file_access), and only files below
//! that location are read.
//!
//! Code map: `listing` finds each `file`, and `format` detects the format. `hive` derives columns from directory names, and `union` merges
//! the files' schemas. `table` scans the files through `parquet`, `avro` or `text`; the last two read `chunks` and decode them with
//! `parallel`. `calls` implements `read_csv(…)` and the related table functions.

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
use futures_util::{FutureExt as _, TryStreamExt as _};
use klamm_sql_core::text_files::{ReadOptions, TextFormat};

use self::format::DataFileFormat;
pub(crate) use self::table::FileTable;
use crate::{Access, ErrorKind, scope::Scope};

/// The files that a statement wants to read, with the format and options that it specifies.
#[derive(Default)]
struct FileReadRequest {
    locations: Vec<String>,
    /// `None` if the format is to be detected from the files' names or first bytes.
    format: Option<DataFileFormat>,
    options: ReadOptions,
    /// True for `CREATE EXTERNAL TABLE`, which reads only those subdirectories that are Hive partitions, and gives partition columns the
    /// type text.
    is_external: bool,
    /// The declared columns of an external JSON table.
    declared: Option<Fields>,
}

impl Scope {
    /// Opens the table in `FROM 'trips/*.parquet'`. Returns `None`, instead of an error, if there is no such file and the name could also
    /// be a topic name.
    pub(crate) async fn file_table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let request = FileReadRequest { locations: vec![name.to_owned()], ..FileReadRequest::default() };
        if DataFileFormat::of_name(name).is_some() || name.contains(['/', '*']) {
            return self.open_requested_files(request).await.map(Some);
        }
        if !name.contains('.') || self.shared.authorize_file_access(&self.caller, Access::Read, name).is_err()
        {
            return Ok(None);
        }
        Box::pin(FileTable::open(self, request)).await
    }

    /// Opens the table that a `CREATE EXTERNAL TABLE` defines.
    pub(crate) async fn external_table(&self, plan: &LogicalPlan) -> Result<Arc<dyn TableProvider>> {
        let LogicalPlan::Ddl(DdlStatement::CreateExternalTable(table)) = plan else {
            return internal_err!("the plan is not a CREATE EXTERNAL TABLE");
        };
        if table.unbounded {
            return plan_err!("an external table can't be UNBOUNDED: use a topic");
        }
        for location in &table.locations {
            self.shared.authorize_file_access(&self.caller, Access::Read, location)?;
        }
        let (mut table, request) = (CreateExternalTable::clone(table), external_table_request(table)?);
        if let Some(request) = request {
            if let Some(found) = Box::pin(FileTable::open(self, request)).await? {
                return Ok(found);
            }
            // There are no files yet, so fall back to DataFusion's listing table, without the options for Klamm's readers.
            table.options.clear();
        }
        let default = match DataFileFormat::of_name(&format!(".{}", table.file_type)) {
            Some(DataFileFormat::Text(TextFormat::Csv)) => {
                Box::pin(self.refuse_utf16(&table.locations)).await?;
                Some(("format.newlines_in_values", "true"))
            }
            Some(DataFileFormat::Parquet) => Some(("format.coerce_int96", parquet::INT96_UNIT)),
            _ => None,
        };
        if let Some((name, value)) = default {
            table.options.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        ListingTableFactory::new().create(&self.context.state(), &table).await
    }

    /// DataFusion's reader takes every CSV file for UTF-8, and would return the zero bytes of UTF-16 as text.
    async fn refuse_utf16(&self, locations: &[String]) -> Result<()> {
        for location in locations {
            let files = listing::list(self, location, false).await?;
            let starts = files.iter().map(|file| {
                async move {
                    Ok(chunks::chunks(file)
                        .try_next()
                        .await?
                        .and_then(|chunk| chunk.first_chunk::<2>().copied()))
                }
                .boxed()
            });
            for (file, start) in files.iter().zip(parallel::join_requests(starts.collect()).await?) {
                if let Some([0xff, 0xfe] | [0xfe, 0xff] | [0, _] | [_, 0]) = start {
                    return plan_err!(
                        "{} is not UTF-8, which this table's columns or options require; use read_csv",
                        file.name
                    );
                }
            }
        }
        Ok(())
    }

    async fn open_requested_files(&self, request: FileReadRequest) -> Result<Arc<dyn TableProvider>> {
        let missing = format!("there is no file {}", request.locations.join(", "));
        Box::pin(FileTable::open(self, request))
            .await?
            .ok_or_else(|| ErrorKind::NotFound.with_message(missing))
    }
}

/// Converts an external table's definition to a request for Klamm's readers. Returns `None` if it uses a feature that only DataFusion's
/// readers support.
fn external_table_request(table: &CreateExternalTable) -> Result<Option<FileReadRequest>> {
    let (format, fields) = (DataFileFormat::of_name(&format!(".{}", table.file_type)), table.schema.fields());
    let can_be_declared = format == Some(DataFileFormat::Text(TextFormat::Json))
        && table.table_partition_cols.is_empty()
        && table.column_defaults.is_empty()
        && fields.iter().all(|field| field.is_nullable() && !matches!(field.data_type(), DataType::Map(..)));
    if format.is_none() || !table.order_exprs.is_empty() || !fields.is_empty() && !can_be_declared {
        return Ok(None);
    }
    let mut options = ReadOptions::default();
    for (name, value) in &table.options {
        let is_supported =
            match name.strip_prefix("format.").filter(|_| matches!(format, Some(DataFileFormat::Text(_)))) {
                // Klamm's reader detects compression and newlines in values by itself.
                Some("compression" | "newlines_in_values") => true,
                // DataFusion also accepts a character's numeric code here, so leave this table to its reader.
                Some("delimiter" | "quote" | "escape") if value.parse::<u8>().is_ok() => false,
                Some(name) => options.try_set(name, value)?,
                None => false,
            };
        if !is_supported {
            return Ok(None);
        }
    }
    let declared = (!fields.is_empty()).then(|| fields.clone());
    Ok(Some(FileReadRequest {
        locations: table.locations.clone(),
        format,
        options,
        is_external: true,
        declared,
    }))
}
