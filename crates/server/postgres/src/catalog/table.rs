//! The definition of one system table: its columns, and the function that derives its rows from a snapshot.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::RecordBatch,
        datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit},
    },
    error::Result,
};
use datafusion_pg_catalog::pg_catalog::ArrowTable;
use pgwire::api::Type;

use super::{
    builtin::{Oid, PG_CATALOG},
    cell::Cell,
    snapshot::Snapshot,
};
use crate::types;

/// The values of a row by column name. [`SystemTable::batch`] fills in the columns that it omits.
pub(super) type Row = Vec<(&'static str, Cell)>;
pub(super) type RowSource = fn(&Snapshot) -> Vec<Row>;

/// Builds a [`Row`] from `column = value` pairs.
macro_rules! row {
    ($($column:ident = $value:expr),* $(,)?) => { vec![$((stringify!($column), super::cell::Cell::from($value))),*] };
}
pub(super) use row;

pub(super) struct SystemTable {
    pub(super) namespace: Oid,
    pub(super) name: &'static str,
    pub(super) schema: SchemaRef,
    /// Whether PostgreSQL has it as a view.
    pub(super) is_view: bool,
    rows: RowSource,
}

impl SystemTable {
    /// Defines a table of `pg_catalog` with the columns of its export. An omitted boolean is false, and an omitted number is 0.
    pub(super) fn exported(name: &'static str, export: &ArrowTable, rows: RowSource) -> Self {
        let fields: Vec<_> = export.schema().fields().iter().map(|field| corrected_field(field)).collect();
        Self { namespace: PG_CATALOG, name, schema: Arc::new(Schema::new(fields)), is_view: false, rows }
    }

    /// Defines a table with `columns` such as `name size:bigint`. A column without a type is text, and an omitted value is NULL.
    pub(super) fn declared(namespace: Oid, name: &'static str, columns: &str, rows: RowSource) -> Self {
        let field = |column: &str| {
            let (name, type_name) = column.split_once(':').unwrap_or((column, "text"));
            let data_type = match type_name {
                "text" => DataType::Utf8,
                "text[]" => DataType::new_list(DataType::Utf8, true),
                "bool" => DataType::Boolean,
                "smallint" => DataType::Int16,
                "int" => DataType::Int32,
                "bigint" => DataType::Int64,
                "real" => DataType::Float32,
                "time" => DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into())),
                _ => unreachable!("{column} has an unknown type"),
            };
            Field::new(name, data_type, true)
        };
        let fields: Vec<_> = columns.split_whitespace().map(field).collect();
        Self { namespace, name, schema: Arc::new(Schema::new(fields)), is_view: true, rows }
    }

    /// Marks a declared table as one of the catalog's own tables, whose omitted values are as in [`Self::exported`].
    pub(super) fn not_a_view(self) -> Self {
        Self { is_view: false, ..self }
    }

    pub(super) fn batch(&self, snapshot: &Snapshot) -> Result<RecordBatch> {
        let rows = (self.rows)(snapshot);
        debug_assert!(
            rows.iter().take(1).flatten().all(|(name, _)| self.schema.column_with_name(name).is_some()),
            "{}",
            self.name
        );
        let columns = self.schema.fields().iter().map(|field| {
            let omitted = match field.data_type() {
                DataType::Boolean if !self.is_view => Cell::Bool(false),
                number if number.is_numeric() && !self.is_view => Cell::Int(0),
                _ => Cell::Null,
            };
            let cells = rows.iter().map(|row| {
                row.iter().find(|(name, _)| name == field.name()).map_or(&omitted, |(_, cell)| cell)
            });
            Cell::to_array(&cells.collect::<Vec<_>>(), field.data_type())
        });
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns.collect::<Result<_>>()?)?)
    }
}

/// Restores the type of a column that the export has as text, though it is an array.
fn corrected_field(field: &Field) -> Field {
    let (name, list) = (field.name().as_str(), |item| DataType::new_list(item, true));
    let data_type = match name {
        _ if let Some(vector) = vector_type(name) => types::vector(&vector),
        "conkey" | "confkey" | "confdelsetcols" => list(DataType::Int16),
        "conpfeqop" | "conppeqop" | "conffeqop" | "conexclop" | "extconfig" | "polroles"
        | "proallargtypes" | "protrftypes" => list(DataType::Int32),
        "evttags" | "extcondition" | "proargmodes" | "proargnames" | "proconfig" | "setconfig"
        | "stxkind" | "subpublications" => list(DataType::Utf8),
        _ if name.ends_with("acl") || name.ends_with("options") => list(DataType::Utf8),
        _ => field.data_type().clone(),
    };
    Field::new(name, data_type, true)
}

/// Returns the type of a system table's column, if it is a vector.
pub(super) fn vector_type(column: &str) -> Option<Type> {
    match column {
        "indkey" | "indoption" | "partattrs" | "prattrs" | "stxkeys" | "tgattr" => Some(Type::INT2_VECTOR),
        "indclass" | "indcollation" | "partclass" | "partcollation" | "proargtypes" => Some(Type::OID_VECTOR),
        _ => None,
    }
}
