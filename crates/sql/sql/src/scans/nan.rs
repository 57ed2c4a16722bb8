//! Prevents statistics from pruning rows with NaN. The minimum and maximum in Parquet and Delta statistics exclude NaN, and nothing records
//! whether a NaN is present.
//!
//! Contract: the bounds of a float column are never used in place of its values, and prune rows only for conditions that every NaN fails.
//! In other conditions, `x` is replaced by `nanvl(x, x)`, which has the same values but no statistics.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::{
        array::{AsArray as _, Float64Array, RecordBatch},
        compute::cast,
        datatypes::{DataType, Field, Schema, SchemaRef},
    },
    catalog::{Session, TableProvider},
    common::{
        DFSchema, Statistics,
        stats::Precision,
        tree_node::{Transformed, TreeNode as _},
    },
    config::ConfigOptions,
    datasource::physical_plan::{
        FileGroup, FileScanConfig, FileScanConfigBuilder, FileSource as _, ParquetSource,
    },
    error::Result,
    functions::math::nanvl,
    logical_expr::{
        Expr, ExprSchemable as _, TableProviderFilterPushDown, TableType, expr_rewriter::unnormalize_col,
    },
    physical_expr::{
        DynamicFilterTracking, PhysicalExpr, ScalarFunctionExpr, conjunction,
        expressions::{CastExpr, Column},
        split_conjunction,
        utils::{collect_columns, reassign_expr_columns},
    },
    physical_expr_common::physical_expr::is_volatile,
    physical_plan::ExecutionPlan,
};

type Predicate = Arc<dyn PhysicalExpr>;

/// Returns the floating-point type of a column's values, looking through dictionary encoding. Returns `None` for other types.
fn float_type(data_type: &DataType) -> Option<&DataType> {
    match data_type {
        DataType::Dictionary(_, values) => float_type(values),
        other => other.is_floating().then_some(other),
    }
}

/// Returns the scan with the minimum and maximum of its float columns removed from all statistics, or `None` if it has no float columns.
pub(super) fn without_float_bounds(scan: &FileScanConfig) -> Option<FileScanConfig> {
    let fields = scan.file_schema().fields();
    let is_float = |field: &Arc<Field>| float_type(field.data_type()).is_some();
    if !fields.iter().any(is_float) {
        return None;
    }
    let clear_bounds = |statistics: &mut Statistics| {
        for (column, _) in
            statistics.column_statistics.iter_mut().zip(fields).filter(|(_, field)| is_float(field))
        {
            (column.min_value, column.max_value) = (Precision::Absent, Precision::Absent);
        }
    };
    let group = |old: &FileGroup| {
        let mut files = old.files().to_vec();
        files.iter_mut().flat_map(|file| &mut file.statistics).map(Arc::make_mut).for_each(clear_bounds);
        let Some(mut statistics) = old.file_statistics(None).cloned() else { return FileGroup::new(files) };
        clear_bounds(&mut statistics);
        FileGroup::new(files).with_statistics(Arc::new(statistics))
    };
    let (groups, mut statistics) = (scan.file_groups.iter().map(group).collect(), scan.statistics());
    clear_bounds(&mut statistics);
    Some(
        FileScanConfigBuilder::from(scan.clone())
            .with_file_groups(groups)
            .with_statistics(statistics)
            .build(),
    )
}

/// Returns the source with a predicate that can't wrongly prune a row group or page that contains NaN.
pub(super) fn with_nan_safe_predicate(
    source: &ParquetSource,
    options: &ConfigOptions,
) -> Result<ParquetSource> {
    let Some(predicate) = source.filter() else { return Ok(source.clone()) };
    let schema = source.table_schema().file_schema();
    let mut shared_options = None;
    let hidden = Arc::clone(&predicate).transform_up(|expr| {
        let field =
            expr.downcast_ref::<Column>().and_then(|column| schema.field_with_name(column.name()).ok());
        let Some((field, float)) = field.and_then(|field| Some((field, float_type(field.data_type())?)))
        else {
            return Ok(Transformed::no(expr));
        };
        let cast_to = |expr: Predicate, to: &DataType| match float == field.data_type() {
            true => expr,
            false => Arc::new(CastExpr::new(expr, to.clone(), None)),
        };
        let options = Arc::clone(shared_options.get_or_insert_with(|| Arc::new(options.clone())));
        let (value, result) = (cast_to(expr, float), Arc::new(field.clone().with_data_type(float.clone())));
        let call =
            ScalarFunctionExpr::new("nanvl", nanvl(), vec![Arc::clone(&value), value], result, options);
        Ok(Transformed::yes(cast_to(Arc::new(call), field.data_type())))
    })?;
    if !hidden.transformed {
        return Ok(source.clone());
    }
    // Keep the `nanvl` form of the predicate as a conjunct, so that the reader can't conclude from statistics that all rows of a row group
    // pass.
    Ok(source.with_predicate(conjunction(nan_rejecting_conjuncts(&predicate, schema).chain([hidden.data]))))
}

/// Returns the conjuncts on single float columns that together reject every NaN, such as `x = 1` or `x > 1 AND x < 2`.
fn nan_rejecting_conjuncts(predicate: &Predicate, schema: &Schema) -> impl Iterator<Item = Predicate> {
    let mut columns = BTreeMap::<_, ([bool; 2], Vec<_>)>::new();
    for conjunct in split_conjunction(predicate) {
        if let [column] = &Vec::from_iter(collect_columns(conjunct))[..]
            && let Ok(field) = schema.field_with_name(column.name())
            && field.data_type().is_floating()
            && !is_volatile(conjunct)
            && !DynamicFilterTracking::classify(conjunct).contains_dynamic_filter()
            && let Some(rejects) = rejects_nan(conjunct, field)
        {
            let (rejected, conjuncts) = columns.entry(field.name()).or_default();
            *rejected = [rejected[0] || rejects[0], rejected[1] || rejects[1]];
            conjuncts.push(Arc::clone(conjunct));
        }
    }
    columns.into_values().filter(|(rejected, _)| *rejected == [true; 2]).flat_map(|(_, conjuncts)| conjuncts)
}

/// Returns whether the condition rejects positive NaN and negative NaN, which sort above and below all numbers. Returns `None` if the
/// condition can't be evaluated.
fn rejects_nan(condition: &Predicate, field: &Field) -> Option<[bool; 2]> {
    let nans = cast(&Float64Array::from(vec![f64::NAN, -f64::NAN]), field.data_type()).ok()?;
    let batch = RecordBatch::try_new(Arc::new(Schema::new([Arc::new(field.clone())])), vec![nans]).ok()?;
    let condition = reassign_expr_columns(Arc::clone(condition), batch.schema_ref()).ok()?;
    let passes = condition.evaluate(&batch).ok()?.into_array(2).ok()?;
    let mut passes = passes.as_boolean_opt()?.iter();
    Some([(); 2].map(|()| passes.next() != Some(Some(true))))
}

/// Returns true if the expression is a column or a struct field with a floating-point type.
fn is_float_column_or_field(expr: &Expr, schema: &DFSchema) -> bool {
    let is_stored = match expr {
        Expr::ScalarFunction(call) => call.name() == "get_field",
        other => matches!(other, Expr::Column(_)),
    };
    is_stored && expr.get_type(schema).is_ok_and(|data_type| data_type.is_floating())
}

/// Wraps a Delta table so that filters on floats never skip files by the statistics in the Delta log. Those filters still reach the Parquet
/// files through the physical plan.
#[derive(Debug)]
pub(crate) struct NanSafeTable(pub(crate) Arc<dyn TableProvider>);

#[async_trait]
impl TableProvider for NanSafeTable {
    fn schema(&self) -> SchemaRef {
        self.0.schema()
    }

    fn table_type(&self) -> TableType {
        self.0.table_type()
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let mut supports = self.0.supports_filters_pushdown(filters)?;
        let schema = DFSchema::try_from(self.schema())?;
        for (support, filter) in supports.iter_mut().zip(filters) {
            if has_floats(filter, &schema)? {
                *support = TableProviderFilterPushDown::Inexact;
            }
        }
        Ok(supports)
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (schema, mut safe_filters) = (DFSchema::try_from(self.schema())?, Vec::new());
        for filter in filters {
            safe_filters.extend((!has_floats(filter, &schema)?).then(|| filter.clone()));
        }
        self.0
            .scan(state, projection, &safe_filters, limit.filter(|_| safe_filters.len() == filters.len()))
            .await
    }
}

fn has_floats(filter: &Expr, schema: &DFSchema) -> Result<bool> {
    unnormalize_col(filter.clone()).exists(|expr| Ok(is_float_column_or_field(expr, schema)))
}
