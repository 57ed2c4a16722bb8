//! Extracts names and column defaults from a parsed statement, without any catalog lookup.

use std::collections::BTreeMap;

use datafusion::{
    error::Result,
    sql::{
        planner::object_name_to_table_reference,
        sqlparser::ast::{ColumnDef, ColumnOption, ObjectName},
    },
};
use klamm_sql_core::normalized_name;

use crate::scope::unqualified_name;

pub(crate) fn unqualified_table_name(name: &ObjectName) -> Result<String> {
    unqualified_name(&object_name_to_table_reference(name.clone(), true)?).map(str::to_owned)
}

/// Returns the SQL text of each `DEFAULT`, by column name.
pub(crate) fn column_defaults(columns: &[ColumnDef]) -> BTreeMap<String, String> {
    let default = |column: &ColumnDef| {
        column.options.iter().find_map(|one| match &one.option {
            ColumnOption::Default(value) => Some((normalized_name(&column.name), value.to_string())),
            _ => None,
        })
    };
    columns.iter().filter_map(default).collect()
}
