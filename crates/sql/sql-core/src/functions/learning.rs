//! Simple machine learning with `smartcore`. An aggregate function trains a model, and a scalar function applies it.
//!
//! Contract: a model is a list of numbers, so a table can store it. A regression model is its intercept followed by one weight for each
//! feature. A k-means model is the features of each center in turn, with the centers sorted. Rows with a NULL are skipped. If the rows
//! don't determine a model, the result is NULL.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, Float64Array, Int64Array, ListArray},
        datatypes::{DataType, Field, FieldRef, Float64Type},
    },
    common::{ScalarValue, exec_err, plan_err},
    error::Result,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, ScalarUDF, Signature, Volatility,
        function::{AccumulatorArgs, StateFieldsArgs},
    },
};
use smartcore::{
    cluster::kmeans::{KMeans, KMeansParameters},
    linalg::basic::{arrays::Array as _, matrix::DenseMatrix},
    linear::{linear_regression::LinearRegression, logistic_regression::LogisticRegression},
};

use super::{CallArguments, map_numbers, scalar_udf};

/// The limit on the training input, as rows times arguments. It is needed because training can't be interrupted.
const TRAINING_VALUES_MAX: usize = 5_000_000;
const KMEANS_CENTERS_MAX: f64 = 1000.0;

pub(super) fn trainers() -> [AggregateUDF; 3] {
    [TrainingMethod::Linear, TrainingMethod::Logistic, TrainingMethod::KMeans].map(|method| {
        TrainingAggregate { method, signature: Signature::user_defined(Volatility::Immutable) }.into()
    })
}

pub(super) fn predictors() -> [ScalarUDF; 3] {
    let parameter_types = [model_type(), DataType::Float64];
    let logistic =
        |model: &[f64], row: &[f64]| predict_linear(model, row).map(|sum| 1.0 / (1.0 + (-sum).exp()));
    [
        scalar_udf("linear_predict(model, x, …)", &parameter_types, DataType::Float64, |call| {
            Ok(Arc::new(Float64Array::from(predict(call, predict_linear)?)))
        }),
        scalar_udf("logistic_predict(model, x, …)", &parameter_types, DataType::Float64, move |call| {
            Ok(Arc::new(Float64Array::from(predict(call, logistic)?)))
        }),
        scalar_udf("kmeans_predict(model, x, …)", &parameter_types, DataType::Int64, |call| {
            Ok(Arc::new(Int64Array::from(predict(call, nearest_center)?)))
        }),
    ]
}

fn model_type() -> DataType {
    DataType::new_list(DataType::Float64, true)
}

fn predict<T>(call: &CallArguments, apply: fn(&[f64], &[f64]) -> Option<T>) -> Result<Vec<Option<T>>> {
    let models = call.unexpanded_argument(0)?;
    let models = models.as_list::<i32>();
    let (offsets, numbers) = (models.value_offsets(), models.values().as_primitive::<Float64Type>().values());
    call.map_numbers(1, |row, features| {
        let row = row % models.len();
        match models
            .is_valid(row)
            .then(|| apply(&numbers[offsets[row] as usize..offsets[row + 1] as usize], features))
        {
            Some(None) => exec_err!("the model was not trained with {} features", features.len()),
            predicted => Ok(predicted.flatten()),
        }
    })
}

fn predict_linear(model: &[f64], features: &[f64]) -> Option<f64> {
    let (intercept, weights) = model.split_first().filter(|(_, weights)| weights.len() == features.len())?;
    Some(intercept + weights.iter().zip(features).map(|(weight, feature)| weight * feature).sum::<f64>())
}

/// Returns the 1-based number of the k-means center that is nearest to the features.
fn nearest_center(model: &[f64], features: &[f64]) -> Option<i64> {
    let distance = |center: &[f64]| center.iter().zip(features).map(|(a, b)| (a - b).powi(2)).sum::<f64>();
    let nearest = model.chunks(features.len()).map(distance).zip(1..).min_by(|a, b| a.0.total_cmp(&b.0));
    nearest.filter(|_| model.len().is_multiple_of(features.len())).map(|(_, number)| number)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum TrainingMethod {
    Linear,
    Logistic,
    KMeans,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct TrainingAggregate {
    method: TrainingMethod,
    signature: Signature,
}

impl AggregateUDFImpl for TrainingAggregate {
    fn name(&self) -> &str {
        match self.method {
            TrainingMethod::Linear => "linear_regression",
            TrainingMethod::Logistic => "logistic_regression",
            TrainingMethod::KMeans => "kmeans",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        match given.len() {
            ..2 => plan_err!(
                "expected {}({}, x, …)",
                self.name(),
                if self.method == TrainingMethod::KMeans { "k" } else { "y" }
            ),
            count => Ok(vec![DataType::Float64; count]),
        }
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(model_type())
    }

    fn state_fields(&self, arguments: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        Ok(vec![Field::new(format!("{}[rows]", arguments.name), model_type(), true).into()])
    }

    fn accumulator(&self, arguments: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        if arguments.is_distinct {
            return plan_err!("{} takes no DISTINCT", self.name());
        }
        Ok(Box::new(TrainingAccumulator {
            method: self.method,
            width: arguments.exprs.len(),
            numbers: Vec::new(),
        }))
    }
}

/// The accumulator of a training aggregate. It buffers the arguments of all rows in row-major order.
#[derive(Debug)]
struct TrainingAccumulator {
    method: TrainingMethod,
    width: usize,
    numbers: Vec<f64>,
}

impl TrainingAccumulator {
    fn add(&mut self, numbers: &[f64]) -> Result<()> {
        if self.numbers.len() + numbers.len() > TRAINING_VALUES_MAX {
            return exec_err!(
                "this model learns from at most {} rows; take a sample, such as WHERE random() < 0.1",
                TRAINING_VALUES_MAX / self.width
            );
        }
        self.numbers.extend(numbers);
        Ok(())
    }

    fn train(&self) -> Option<Vec<f64>> {
        // Rows arrive in any order, so sort them to make the model deterministic.
        let mut rows: Vec<_> = self.numbers.chunks(self.width).collect();
        rows.sort_unstable_by(|a, b| a.partial_cmp(b).expect("the numbers are finite"));
        let mut scales: Vec<_> = (1..self.width).map(|column| Scale::of(&rows, column)).collect();
        if self.method == TrainingMethod::KMeans {
            // Distances keep their proportions only if all features have the same unit.
            let unit = scales.iter().map(|scale| scale.unit).fold(0.0, f64::max);
            scales.iter_mut().for_each(|scale| scale.unit = unit);
        }
        let features = rows.iter().flat_map(|row| scales.iter().zip(&row[1..]).map(Scale::standardize));
        let features = features.map(|number| number.is_finite().then_some(number)).collect::<Option<_>>()?;
        let features = DenseMatrix::new(rows.len(), self.width - 1, features, false).ok()?;
        // Converts a model of the standardized features to one of the features as given.
        let model = |intercept: &f64, weights: &DenseMatrix<f64>| {
            let weights = weights.iterator(0).zip(&scales).map(|(weight, scale)| scale.per_unit(*weight));
            let weights: Vec<_> = weights.collect();
            let shift: f64 = weights.iter().zip(&scales).map(|(weight, scale)| weight * scale.center).sum();
            let model = [vec![intercept - shift], weights].concat();
            model.iter().all(|number| number.is_finite()).then_some(model)
        };
        match self.method {
            TrainingMethod::KMeans => kmeans_centers(&rows, &features),
            _ if rows.len() < self.width => None,
            TrainingMethod::Linear => {
                let targets: Vec<_> = rows.iter().map(|row| row[0]).collect();
                let fitted = LinearRegression::fit(&features, &targets, Default::default()).ok()?;
                model(fitted.intercept(), fitted.coefficients())
            }
            TrainingMethod::Logistic => {
                let classes: Vec<_> = rows.iter().map(|row| row[0] as i32).collect();
                let fitted = LogisticRegression::fit(&features, &classes, Default::default()).ok()?;
                model(fitted.intercept().get((0, 0)), fitted.coefficients())
            }
        }
    }
}

/// The location and spread of a feature. The solvers have absolute tolerances, so they ignore a feature whose spread is small beside its
/// size or beside another feature's, such as a time since 1970. They get standardized features instead.
struct Scale {
    center: f64,
    /// A power of two near the mean absolute deviation, so that dividing by it loses no digits. Zero for a constant feature.
    unit: f64,
}

impl Scale {
    fn of(rows: &[&[f64]], column: usize) -> Self {
        let first = rows.first().map_or(0.0, |row| row[column]);
        // Averaging differences makes the center of a constant feature exact, and its spread zero.
        let mean = |term: &dyn Fn(f64) -> f64| {
            rows.iter().map(|row| term(row[column]) / rows.len() as f64).sum::<f64>()
        };
        let center = first + mean(&|number| number - first);
        let spread = mean(&|number| (number - center).abs());
        Self { center, unit: if spread.is_normal() { spread.log2().floor().exp2() } else { 0.0 } }
    }

    fn standardize((scale, number): (&Self, &f64)) -> f64 {
        scale.per_unit(number - scale.center)
    }

    fn per_unit(&self, number: f64) -> f64 {
        if self.unit == 0.0 { 0.0 } else { number / self.unit }
    }
}

/// Runs k-means and returns the sorted centers. `smartcore` does not expose its centers, so they are recomputed as the means of its
/// clusters.
fn kmeans_centers(rows: &[&[f64]], features: &DenseMatrix<f64>) -> Option<Vec<f64>> {
    let k = Some(rows.first()?[0] as usize).filter(|k| *k <= rows.chunk_by(|a, b| a == b).count())?;
    let mut parameters = KMeansParameters::default().with_k(k);
    parameters.seed = Some(1);
    let clusters: Vec<u32> = KMeans::fit(features, parameters).ok()?.predict(features).ok()?;
    let mut sums = vec![(0.0, vec![0.0; rows[0].len() - 1]); k];
    for (row, cluster) in rows.iter().zip(clusters) {
        let (count, sum) = &mut sums[cluster as usize];
        *count += 1.0;
        sum.iter_mut().zip(&row[1..]).for_each(|(sum, feature)| *sum += feature);
    }
    let used = sums.into_iter().filter(|(count, _)| *count > 0.0);
    let mut centers: Vec<Vec<f64>> =
        used.map(|(count, sum)| sum.iter().map(|sum| sum / count).collect()).collect();
    centers.sort_by(|a, b| a[0].total_cmp(&b[0]));
    Some(centers.concat())
}

fn to_list_scalar(numbers: Option<&[f64]>) -> ScalarValue {
    let numbers = numbers.map(|numbers| numbers.iter().copied().map(Some));
    ScalarValue::List(Arc::new(ListArray::from_iter_primitive::<Float64Type, _, _>([numbers])))
}

impl Accumulator for TrainingAccumulator {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let add = |_, row: &[f64]| match self.method {
            TrainingMethod::Logistic if row[0] != 0.0 && row[0] != 1.0 => {
                exec_err!("logistic_regression learns true and false, or 1 and 0, and got {}", row[0])
            }
            TrainingMethod::KMeans if !(2.0..=KMEANS_CENTERS_MAX).contains(&row[0]) => {
                exec_err!("kmeans finds 2 to {KMEANS_CENTERS_MAX} centres, not {}", row[0])
            }
            _ => self.add(row).map(Some),
        };
        map_numbers(columns, add).map(drop)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0]
            .as_list::<i32>()
            .iter()
            .flatten()
            .try_for_each(|numbers| self.add(numbers.as_primitive::<Float64Type>().values()))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![to_list_scalar(Some(&self.numbers))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(to_list_scalar(self.train().as_deref()))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.numbers.capacity() * size_of::<f64>()
    }
}
