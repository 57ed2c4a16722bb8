//! What an index is in Parquet files, and which conditions it serves.
//!
//! Rows are sorted by the newest index, so the statistics of files, row groups and pages narrow a lookup down to one page. The columns of all
//! indexes have Bloom filters, which rule out row groups. No result depends on either.

use datafusion::{
    arrow::datatypes::{DataType, Schema},
    error::Result,
    logical_expr::{BinaryExpr, Like, Operator},
    parquet::{basic::Compression, file::properties::WriterProperties, schema::types::ColumnPath},
    physical_plan::execute_stream,
    prelude::{DataFrame, Expr, SessionContext, ident},
};
use deltalake_core::DeltaTable;

use super::{Index, Properties};
use crate::streamed::StreamSource;

/// So many distinct values fill a Bloom filter of 128 KiB.
const ROW_GROUP_ROWS: usize = 100_000;
const FALSE_POSITIVES: f64 = 0.02;
/// A lookup decodes one page of each column, and its dictionary.
const PAGE_ROWS: usize = 4096;
const DICTIONARY_BYTES: usize = 64 << 10;
const BELOW: [Operator; 2] = [Operator::Lt, Operator::LtEq];
const ABOVE: [Operator; 2] = [Operator::Gt, Operator::GtEq];

/// DataFusion consults Bloom filters for these types. Floats are left out: 0.0 and -0.0 have different hashes.
fn has_bloom_filter(schema: &Schema, column: &str) -> bool {
    use DataType::{Binary, BinaryView, Decimal128, Int32, Int64, Utf8, Utf8View};
    schema.field_with_name(column).is_ok_and(|field| {
        matches!(field.data_type(), Int32 | Int64 | Decimal128(..) | Utf8 | Utf8View | Binary | BinaryView)
    })
}

impl Properties {
    /// The columns by which rows are sorted.
    pub(crate) fn sort_order(&self) -> &[String] {
        self.indexes.last().map_or(&[], |index| &index.columns)
    }

    /// What an index consists of, for people. None if it serves no condition.
    pub(crate) fn method(&self, index: &Index, schema: &Schema) -> Option<&'static str> {
        let has_filter = index.columns.iter().any(|column| has_bloom_filter(schema, column));
        method(index.columns.first() == self.sort_order().first(), has_filter)
    }

    /// What of an index lets a scan with these conditions skip rows.
    pub(crate) fn use_of(&self, index: &Index, schema: &Schema, filters: &[Expr]) -> Option<&'static str> {
        let is_narrowed = |column: &str, is_sorted: bool| {
            let is_served =
                |ranges: &[Operator]| filters.iter().any(|filter| narrows(filter, column, ranges));
            match schema.field_with_name(column) {
                _ if !is_sorted => is_served(&[]),
                // A range with an open end may have a NaN, which statistics leave out.
                Ok(field) if field.data_type().is_floating() => is_served(&BELOW) && is_served(&ABOVE),
                _ => is_served(&[BELOW, ABOVE].concat()),
            }
        };
        let sorted = index.columns.first().filter(|first| Some(*first) == self.sort_order().first());
        method(
            sorted.is_some_and(|column| is_narrowed(column, true)),
            index.columns.iter().any(|column| has_bloom_filter(schema, column) && is_narrowed(column, false)),
        )
    }

    /// How files with these columns are written.
    pub(super) fn writer(&self, schema: &Schema) -> WriterProperties {
        let mut writer = WriterProperties::builder().set_compression(Compression::SNAPPY);
        if !self.indexes.is_empty() {
            writer = writer
                .set_max_row_group_row_count(Some(ROW_GROUP_ROWS))
                .set_data_page_row_count_limit(PAGE_ROWS)
                .set_dictionary_page_size_limit(DICTIONARY_BYTES);
        }
        let columns = self.indexes.iter().flat_map(|index| &index.columns);
        for column in columns.filter(|column| has_bloom_filter(schema, column)) {
            let path = ColumnPath::new(vec![column.clone()]);
            writer = writer
                .set_column_bloom_filter_fpp(path.clone(), FALSE_POSITIVES)
                .set_column_bloom_filter_max_ndv(path, ROW_GROUP_ROWS as u64);
        }
        writer.build()
    }

    /// The rows in the table's order, as one stream. What exceeds the memory is sorted in temporary files.
    pub(crate) async fn sorted(&self, rows: DataFrame) -> Result<DataFrame> {
        if self.indexes.is_empty() {
            return Ok(rows);
        }
        let order = self.sort_order().iter().map(|column| ident(column).sort(true, false));
        let (mut state, plan) = rows.sort(order.collect())?.into_parts();
        // One sort has all of the memory, and one writer keeps its order.
        state.config_mut().options_mut().execution.target_partitions = 1;
        let plan = state.create_physical_plan(&plan).await?;
        let rows = StreamSource::new(plan.schema(), move |context| execute_stream(plan.clone(), context));
        SessionContext::new_with_state(state).read_table(rows.table()?)
    }
}

/// How new files of a table are written.
pub(crate) fn writer_of(table: &DeltaTable) -> Result<WriterProperties> {
    Ok(Properties::of(table)?.writer(&table.snapshot()?.snapshot().arrow_schema()))
}

fn method(is_sorted: bool, has_filter: bool) -> Option<&'static str> {
    match (is_sorted, has_filter) {
        (true, true) => Some("sort order and Bloom filter"),
        (true, false) => Some("sort order"),
        (false, true) => Some("Bloom filter"),
        (false, false) => None,
    }
}

/// Whether a condition confines the column to some constants, or to a range by one of `ranges`. Only a sorted column has those.
fn narrows(condition: &Expr, column: &str, ranges: &[Operator]) -> bool {
    use Operator::{And, Eq, Or};
    let is_sorted = !ranges.is_empty();
    let is_column = |expr: &Expr| expr.try_as_col().is_some_and(|found| found.name == column);
    let is_constant = |expr: &Expr| expr.as_literal().is_some();
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let compares = is_column(left) && is_constant(right) || is_constant(left) && is_column(right);
            match op {
                And => narrows(left, column, ranges) || narrows(right, column, ranges),
                Or => narrows(left, column, ranges) && narrows(right, column, ranges),
                Eq => compares,
                _ if is_column(left) => compares && ranges.contains(op),
                _ => compares && op.swap().is_some_and(|op| ranges.contains(&op)),
            }
        }
        Expr::InList(list) => !list.negated && is_column(&list.expr) && list.list.iter().all(is_constant),
        Expr::IsNull(expr) => is_sorted && is_column(expr),
        Expr::Like(Like { negated: false, case_insensitive: false, expr, pattern, .. }) => {
            let pattern = pattern.as_literal().and_then(|pattern| pattern.try_as_str()?);
            is_sorted && is_column(expr) && pattern.is_some_and(|pattern| !pattern.starts_with(['%', '_']))
        }
        _ => false,
    }
}
