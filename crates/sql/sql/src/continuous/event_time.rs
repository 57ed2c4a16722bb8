//! The event time of a topic's records: an expression over their columns.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::RecordBatch,
        datatypes::{DataType, TimeUnit},
    },
    catalog::TableProvider as _,
    common::DFSchema,
    error::Result,
    execution::SessionState,
    logical_expr::ExprSchemable as _,
    physical_expr::PhysicalExpr,
    prelude::{Expr, ident},
};
use klamm_sql_core::{functions::event_times, windows::Shape};

use super::{grouping::is_late, lineage::with_columns, stage::by_name};
use crate::topic::{Decoder, TopicTable};

pub(super) struct EventTime {
    /// The topic's columns that it needs.
    pub(super) reads: Vec<usize>,
    /// Makes only those.
    pub(super) decoder: Decoder,
    expr: Arc<dyn PhysicalExpr>,
    /// None if the records go into a join.
    shape: Option<Shape>,
}

impl EventTime {
    pub(super) fn new(
        state: &SessionState,
        topic: &TopicTable,
        time: Expr,
        shape: Option<Shape>,
    ) -> Result<Self> {
        let time = with_columns(time, |column| Some(ident(column.name))).expect("each column has a name");
        let schema = topic.schema();
        let reads = time.column_refs().into_iter().map(|column| schema.index_of(&column.name));
        let reads = reads.collect::<Result<Vec<_>, _>>()?;
        let decoder = topic.decoder(Some(&reads))?;
        let expr = state.create_physical_expr(time, &DFSchema::try_from(Arc::clone(decoder.schema()))?)?;
        let time = Self { reads, decoder, expr, shape };
        time.millis(&RecordBatch::new_empty(schema))?;
        Ok(time)
    }

    /// `rows` have at least the columns that it reads.
    pub(super) fn millis(&self, rows: &RecordBatch) -> Result<Vec<Option<i64>>> {
        let times =
            self.expr.evaluate(&by_name(rows, self.decoder.schema())?)?.into_array(rows.num_rows())?;
        Ok(event_times(&times)?.iter().map(|nanos| Some(nanos? / 1_000_000)).collect())
    }

    pub(super) fn is_late(&self, time_ms: i64, watermark_ms: i64) -> bool {
        self.shape.map_or(time_ms < watermark_ms, |shape| is_late(shape, time_ms, watermark_ms))
    }
}

/// Without the casts around it that leave its millisecond as it is, from 1970 to 2199.
pub(super) fn uncast<'a>(time: &'a Expr, schema: &DFSchema) -> &'a Expr {
    let is_plain = |expr: &Expr| {
        matches!(expr.get_type(schema), Ok(DataType::Timestamp(unit, zone))
            if unit != TimeUnit::Second && matches!(zone.as_deref(), None | Some("+00:00" | "UTC")))
    };
    match time {
        Expr::Cast(cast) if is_plain(time) && is_plain(&cast.expr) => uncast(&cast.expr, schema),
        Expr::ScalarFunction(call) if call.name() == "clamped_nanoseconds" => uncast(&call.args[0], schema),
        other => other,
    }
}

/// Without the calls of `event_time` around it.
pub(super) fn bare(time: &Expr) -> &Expr {
    match time {
        Expr::ScalarFunction(call) if call.name() == "event_time" => bare(&call.args[0]),
        other => other,
    }
}
