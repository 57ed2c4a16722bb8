//! How an index is implemented in Parquet files, and which conditions it speeds up.
//!
//! Rows are sorted by the newest index, so the statistics of files, row groups and pages narrow a lookup down to one page. The columns of
//! all indexes have Bloom filters, which rule out row groups. Neither affects a query's result.

use datafusion::{
    arrow::datatypes::{DataType, Schema},
    error::Result,
    logical_expr::{BinaryExpr, Like, Operator},
    parquet::{basic::Compression, file::properties::WriterProperties, schema::types::ColumnPath},
    physical_plan::execute_stream,
    prelude::{DataFrame, Expr, SessionContext, ident},
};
use deltalake_core::DeltaTable;

use super::{Index, TableProperties};
use crate::streamed::BatchStreamFactory;

/// The maximum number of rows in a row group of an indexed table. This many distinct values fill a Bloom filter of 128 KiB.
const ROW_GROUP_ROWS: usize = 100_000;
const BLOOM_FALSE_POSITIVE_RATE: f64 = 0.02;
/// The maximum number of rows in a page. Pages and dictionaries are small, because a lookup decodes one of each for every column.
const PAGE_ROWS: usize = 4096;
const DICTIONARY_BYTES: usize = 64 << 10;
const UPPER_BOUND_OPERATORS: [Operator; 2] = [Operator::Lt, Operator::LtEq];
const LOWER_BOUND_OPERATORS: [Operator; 2] = [Operator::Gt, Operator::GtEq];

/// Returns true if the column has a type for which DataFusion consults Bloom filters. Floats are excluded, because 0.0 and -0.0 hash
/// differently.
fn has_bloom_filter(schema: &Schema, column: &str) -> bool {
    use DataType::{Binary, BinaryView, Decimal128, Int32, Int64, Utf8, Utf8View};
    schema.field_with_name(column).is_ok_and(|field| {
        matches!(field.data_type(), Int32 | Int64 | Decimal128(..) | Utf8 | Utf8View | Binary | BinaryView)
    })
}

impl TableProperties {
    /// Returns the columns by which rows are sorted, which are those of the newest index.
    pub(crate) fn sort_order(&self) -> &[String] {
        self.indexes.last().map_or(&[], |index| &index.columns)
    }

    /// Returns a human-readable description of how an index is implemented, or `None` if it speeds up no condition.
    pub(crate) fn describe_index(&self, index: &Index, schema: &Schema) -> Option<&'static str> {
        let has_filter = index.columns.iter().any(|column| has_bloom_filter(schema, column));
        describe_method(index.columns.first() == self.sort_order().first(), has_filter)
    }

    /// Describes the parts of an index that let a scan with these filters skip rows. Returns `None` if the index does not help.
    pub(crate) fn describe_index_use(
        &self,
        index: &Index,
        schema: &Schema,
        filters: &[Expr],
    ) -> Option<&'static str> {
        let is_narrowed = |column: &str, is_sorted: bool| {
            let is_served =
                |ranges: &[Operator]| filters.iter().any(|filter| restricts_column(filter, column, ranges));
            match schema.field_with_name(column) {
                _ if !is_sorted => is_served(&[]),
                // Require both bounds for floats: an open-ended range may include NaN, which Parquet's statistics omit.
                Ok(field) if field.data_type().is_floating() => {
                    is_served(&UPPER_BOUND_OPERATORS) && is_served(&LOWER_BOUND_OPERATORS)
                }
                _ => is_served(&[UPPER_BOUND_OPERATORS, LOWER_BOUND_OPERATORS].concat()),
            }
        };
        let sorted = index.columns.first().filter(|first| Some(*first) == self.sort_order().first());
        describe_method(
            sorted.is_some_and(|column| is_narrowed(column, true)),
            index.columns.iter().any(|column| has_bloom_filter(schema, column) && is_narrowed(column, false)),
        )
    }

    /// Returns the Parquet writer properties for files with this schema and these indexes.
    pub(super) fn writer_properties(&self, schema: &Schema) -> WriterProperties {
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
                .set_column_bloom_filter_fpp(path.clone(), BLOOM_FALSE_POSITIVE_RATE)
                .set_column_bloom_filter_max_ndv(path, ROW_GROUP_ROWS as u64);
        }
        writer.build()
    }

    /// Returns the rows in the table's sort order, as one stream. The sort spills to temporary files if it exceeds the memory limit.
    pub(crate) async fn sorted(&self, rows: DataFrame) -> Result<DataFrame> {
        if self.indexes.is_empty() {
            return Ok(rows);
        }
        let order = self.sort_order().iter().map(|column| ident(column).sort(true, false));
        let (mut state, plan) = rows.sort(order.collect())?.into_parts();
        // Use one partition, so that a single sort gets all the memory and a single writer preserves its order.
        state.config_mut().options_mut().execution.target_partitions = 1;
        let plan = state.create_physical_plan(&plan).await?;
        let rows =
            BatchStreamFactory::new(plan.schema(), move |context| execute_stream(plan.clone(), context));
        SessionContext::new_with_state(state).read_table(rows.table()?)
    }
}

/// Returns the Parquet writer properties for new files of a table.
pub(super) fn table_writer_properties(table: &DeltaTable) -> Result<WriterProperties> {
    Ok(TableProperties::of(table)?.writer_properties(&table.snapshot()?.snapshot().arrow_schema()))
}

fn describe_method(is_sorted: bool, has_filter: bool) -> Option<&'static str> {
    match (is_sorted, has_filter) {
        (true, true) => Some("sort order and Bloom filter"),
        (true, false) => Some("sort order"),
        (false, true) => Some("Bloom filter"),
        (false, false) => None,
    }
}

/// Returns true if a condition restricts the column to some constants, or to a range by one of the operators in `ranges`. `ranges` is empty
/// unless the column is sorted.
fn restricts_column(condition: &Expr, column: &str, ranges: &[Operator]) -> bool {
    use Operator::{And, Eq, Or};
    let is_sorted = !ranges.is_empty();
    let is_column = |expr: &Expr| expr.try_as_col().is_some_and(|found| found.name == column);
    let is_constant = |expr: &Expr| expr.as_literal().is_some();
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let compares = is_column(left) && is_constant(right) || is_constant(left) && is_column(right);
            match op {
                And => restricts_column(left, column, ranges) || restricts_column(right, column, ranges),
                Or => restricts_column(left, column, ranges) && restricts_column(right, column, ranges),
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
