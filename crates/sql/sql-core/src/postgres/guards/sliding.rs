//! Aggregates over a window frame whose start moves, without taking rows back out of a state.
//!
//! DataFusion subtracts the rows that leave a frame. With floats that leaves a residue: after `1e20`, the sum of `1` and `1` is 0. This
//! merges the states of two stacks instead, at a constant cost for each row.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::ArrayRef,
        datatypes::{DataType, FieldRef, Schema},
    },
    common::{ScalarValue, internal_err},
    error::Result,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, Signature,
        function::{AccumulatorArgs, StateFieldsArgs},
    },
    physical_expr::PhysicalExpr,
};

/// The beginnings of the names of the aggregates that compute with doubles, whatever their arguments are.
const STATISTICS: [&str; 5] = ["corr", "covar", "regr_", "stddev", "var"];

/// Wraps a function if it can't take rows back exactly, and returns whether it did.
pub(super) fn replace(function: &mut Arc<AggregateUDF>, has_floats: bool) -> bool {
    let name = function.name();
    let is_replaced = !function.inner().is::<Sliding>()
        && (STATISTICS.iter().any(|start| name.starts_with(start))
            || ["bit_and", "bit_or", "string_agg"].contains(&name)
            || has_floats && ["avg", "sum"].contains(&name));
    if is_replaced {
        *function = Arc::new(Sliding(Arc::clone(function)).into());
    }
    is_replaced
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Sliding(Arc<AggregateUDF>);

impl AggregateUDFImpl for Sliding {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(given)
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        self.0.return_type(given)
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue> {
        self.0.default_value(data_type)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.0.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(args)
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let call = Call {
            function: Arc::clone(&self.0),
            return_field: args.return_field,
            schema: args.schema.clone(),
            exprs: args.exprs.to_vec(),
            expr_fields: args.expr_fields.to_vec(),
            is_distinct: args.is_distinct,
        };
        Ok(Box::new(Frame { call, older: Vec::new(), newer_rows: Vec::new(), newer: None }))
    }
}

type State = Vec<ArrayRef>;

/// The function and the arguments from which a frame creates its accumulators.
#[derive(Debug)]
struct Call {
    function: Arc<AggregateUDF>,
    return_field: FieldRef,
    schema: Schema,
    exprs: Vec<Arc<dyn PhysicalExpr>>,
    expr_fields: Vec<FieldRef>,
    is_distinct: bool,
}

impl Call {
    /// Returns an accumulator that has seen the rows of `before`, then `rows`, then those of `after`.
    fn fold(
        &self,
        before: Option<&State>,
        rows: Option<&[ArrayRef]>,
        after: Option<&State>,
    ) -> Result<Box<dyn Accumulator>> {
        let mut accumulator = self.function.accumulator(AccumulatorArgs {
            return_field: Arc::clone(&self.return_field),
            schema: &self.schema,
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: self.function.name(),
            is_distinct: self.is_distinct,
            exprs: &self.exprs,
            expr_fields: &self.expr_fields,
        })?;
        before.into_iter().try_for_each(|state| accumulator.merge_batch(state))?;
        rows.into_iter().try_for_each(|rows| accumulator.update_batch(rows))?;
        after.into_iter().try_for_each(|state| accumulator.merge_batch(state))?;
        Ok(accumulator)
    }
}

fn state_of(mut accumulator: Box<dyn Accumulator>) -> Result<State> {
    accumulator.state()?.iter().map(ScalarValue::to_array).collect()
}

#[derive(Debug)]
struct Frame {
    call: Call,
    /// For each older row, the state of it and of the older rows after it. The frame's first row is last.
    older: Vec<State>,
    newer_rows: Vec<Vec<ArrayRef>>,
    /// The state of `newer_rows`.
    newer: Option<State>,
}

impl Frame {
    fn move_newer_rows(&mut self) -> Result<()> {
        self.newer = None;
        for rows in self.newer_rows.drain(..).rev() {
            for at in (0..rows[0].len()).rev() {
                let row = Vec::from_iter(rows.iter().map(|column| column.slice(at, 1)));
                self.older.push(state_of(self.call.fold(None, Some(&row), self.older.last())?)?);
            }
        }
        Ok(())
    }

    fn whole(&self) -> Result<Box<dyn Accumulator>> {
        self.call.fold(self.older.last(), None, self.newer.as_ref())
    }
}

impl Accumulator for Frame {
    fn update_batch(&mut self, rows: &[ArrayRef]) -> Result<()> {
        self.newer = Some(state_of(self.call.fold(self.newer.as_ref(), Some(rows), None)?)?);
        self.newer_rows.push(rows.to_vec());
        Ok(())
    }

    fn retract_batch(&mut self, rows: &[ArrayRef]) -> Result<()> {
        for _ in 0..rows[0].len() {
            if self.older.is_empty() {
                self.move_newer_rows()?;
            }
            self.older.pop();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.whole()?.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.whole()?.state()
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("the frames of a window are not merged")
    }

    fn size(&self) -> usize {
        size_of_val(self)
            + self.older.iter().flatten().map(|part| part.get_array_memory_size()).sum::<usize>()
    }
}
