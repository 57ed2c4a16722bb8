//! Scores rows with an ONNX model, using `tract`.
//!
//! Contract: the model has one input of 32-bit floats, with the shape (rows, features). The result is the model's first output, as one list
//! for each row.

use std::sync::{Arc, Mutex, PoisonError};

use datafusion::{
    arrow::{
        array::{ArrayRef, ListArray},
        datatypes::{DataType, Float64Type},
    },
    common::{ScalarValue, exec_datafusion_err, exec_err},
    error::Result,
    logical_expr::{ColumnarValue, ScalarUDF},
};
use tract_onnx::prelude::*;

use super::{CallArguments, scalar_udf};

/// The most recently used model, which is cached between calls.
struct CachedModel {
    file: String,
    features: usize,
    model: Arc<TypedRunnableModel>,
}

/// Creates the function `onnx_predict`. It calls `read` to get the bytes of a model file.
pub fn onnx_predict_udf(read: impl Fn(&str) -> Result<Vec<u8>> + Send + Sync + 'static) -> ScalarUDF {
    let last = Mutex::new(None::<CachedModel>);
    let body = move |call: &CallArguments| {
        let ColumnarValue::Scalar(ScalarValue::Utf8(Some(file))) = &call.0.args[0] else {
            return exec_err!("onnx_predict needs the name of the model's file as a constant");
        };
        let features = call.0.args.len() - 1;
        let lock = || last.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = lock()
            .as_ref()
            .filter(|last| last.file == *file && last.features == features)
            .map(|last| Arc::clone(&last.model));
        let model = match cached {
            Some(model) => model,
            None => load_model(&read(file)?, features).map_err(|error| {
                exec_datafusion_err!("{file} is not an ONNX model for {features} features: {error:#}")
            })?,
        };
        *lock() = Some(CachedModel { file: file.clone(), features, model: Arc::clone(&model) });
        let scores = call.map_numbers(1, |_, row| {
            predict_row(&model, row).map(Some).map_err(|error| exec_datafusion_err!("{file}: {error:#}"))
        })?;
        Ok(Arc::new(ListArray::from_iter_primitive::<Float64Type, _, _>(scores)) as ArrayRef)
    };
    scalar_udf(
        "onnx_predict(file, x, …)",
        &[DataType::Utf8, DataType::Float64],
        DataType::new_list(DataType::Float64, true),
        body,
    )
}

fn load_model(mut bytes: &[u8], features: usize) -> TractResult<Arc<TypedRunnableModel>> {
    let model = onnx().with_ignore_output_shapes(true).model_for_read(&mut bytes)?;
    model.with_input_fact(0, f32::fact([1, features]).into())?.into_optimized()?.into_runnable()
}

fn predict_row(model: &Arc<TypedRunnableModel>, row: &[f64]) -> TractResult<Vec<Option<f64>>> {
    let input = Tensor::from_shape(&[1, row.len()], row)?.cast_to::<f32>()?.into_owned();
    let outputs = model.run(tvec![input.into()])?;
    Ok(outputs[0].cast_to::<f64>()?.to_plain_array_view::<f64>()?.iter().copied().map(Some).collect())
}
