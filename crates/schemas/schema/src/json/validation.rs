//! Validates records against a JSON Schema, and reports the field that does not match. Error messages never quote a value from the record.

use std::sync::Arc;

use jsonschema::{Registry, ValidationError, error::ValidationErrorKind as Kind};
use serde_json::Value;

use super::{
    documents::{Documents, unresolved_reference_message},
    meter::{ExceededLimit, MeteredJson, StepMeter},
    patterns,
    translations::{self, Translations},
};
use crate::{
    InvalidSchema, Mismatch,
    limits::{JSON_BACKTRACKS_MAX, JSON_VALIDATION_STEPS_BASE, JSON_VALIDATION_STEPS_PER_BYTE},
};

pub(super) struct Validator {
    compiled: jsonschema::Validator<MeteredJson>,
    translations: Arc<Translations>,
    pattern_width: usize,
}

impl Validator {
    /// Compiles the validator. This also checks the schema against its draft's metaschema.
    pub(super) fn compile(
        documents: &Documents,
        registry: &Registry,
        patterns: patterns::MemoryBudget,
    ) -> Result<Self, InvalidSchema> {
        let (root, translations) = (documents.root(), &documents.translations);
        let options = jsonschema::options_for::<MeteredJson>()
            .offline()
            .with_registry(registry)
            .with_base_uri(root.uri.as_str())
            .with_format("regex", translations::is_pattern)
            .with_pattern_options(patterns.options());
        let compiled = options.build(&root.value).map_err(|error| {
            let reason = match error.kind() {
                Kind::Referencing(error) => unresolved_reference_message(error),
                Kind::Format { format } if format == "regex" => {
                    let pattern = translations.written(error.instance().as_str().unwrap_or_default());
                    format!(
                        "the pattern {:.200} is malformed, or needs too much memory",
                        Value::from(pattern).to_string()
                    )
                }
                _ => closest_error(&error).0.to_string(),
            };
            InvalidSchema(format!(
                "at #{:.300}: {reason:.400}",
                closest_error(&error).0.instance_path().as_str()
            ))
        })?;
        Ok(Self { compiled, translations: Arc::clone(translations), pattern_width: patterns.width })
    }

    pub(super) fn check(&self, record: &Value, record_bytes: usize) -> Result<(), Mismatch> {
        let meter = StepMeter::new(record_bytes, self.pattern_width);
        let is_valid = self.compiled.is_valid(meter.view(record));
        match meter.exceeded() {
            Some(ExceededLimit::Steps) => Err(Mismatch::new(format!(
                "checking it against the schema takes more than {JSON_VALIDATION_STEPS_BASE} steps and {JSON_VALIDATION_STEPS_PER_BYTE} for each byte"
            ))),
            Some(ExceededLimit::Stack) => {
                Err(Mismatch::new("it nests too deep for the chains of $ref in its schema"))
            }
            Some(ExceededLimit::Patterns) => Err(Mismatch::new(
                "its strings are too long for the largest pattern of its schema; use maxLength in place of a large counted repetition",
            )),
            None if is_valid => Ok(()),
            None => Err(self.find_mismatch(record, record_bytes)),
        }
    }

    /// Validates an invalid record again to find the cause. This is a separate pass because it visits all alternatives, and so costs more
    /// than the plain check.
    fn find_mismatch(&self, record: &Value, record_bytes: usize) -> Mismatch {
        let meter = StepMeter::new(record_bytes, self.pattern_width);
        match self.compiled.validate(meter.view(record)) {
            Err(error) if meter.exceeded().is_none() => to_mismatch(&error, record, &self.translations),
            _ => {
                Mismatch::new("it does not fit the schema, which has too many alternatives to name the field")
            }
        }
    }
}

/// Descends through `anyOf` and `oneOf` errors to the error of the alternative that matches the value most closely. Also returns whether
/// that was a guess among several alternatives of the value's type.
fn closest_error<'e, 'i>(mut error: &'e ValidationError<'i>) -> (&'e ValidationError<'i>, bool) {
    let mut is_guess = false;
    while let Kind::AnyOf { context } | Kind::OneOfNotValid { context } = error.kind() {
        let is_here =
            |inner: &ValidationError| inner.instance_path().as_str() == error.instance_path().as_str();
        let is_other_type =
            |inner: &ValidationError| matches!(inner.kind(), Kind::Type { .. }) && is_here(inner);
        let candidates = context.iter().filter(|errors| !errors.iter().any(is_other_type));
        // Prefer alternatives without a `const` mismatch, because a constant usually discriminates between them.
        let distance = |errors: &&Vec<ValidationError>| {
            (errors.iter().any(|inner| matches!(inner.kind(), Kind::Constant { .. })), errors.len())
        };
        let Some(inner) = candidates.clone().min_by_key(distance).and_then(|errors| errors.first()) else {
            break;
        };
        is_guess |= candidates.count() > 1;
        error = inner;
    }
    (error, is_guess)
}

fn to_mismatch(error: &ValidationError, record: &Value, translations: &Translations) -> Mismatch {
    let (error, is_guess) = closest_error(error);
    let mut mismatch = match error.kind() {
        Kind::Required { property: Value::String(name) } => {
            Mismatch::new("it is required, and missing").in_field(name)
        }
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected }
            if !unexpected.is_empty() =>
        {
            Mismatch::new("the schema does not allow this property").in_field(&unexpected[0])
        }
        Kind::BacktrackLimitExceeded { .. } => {
            Mismatch::new(format!("its pattern backtracks more than {JSON_BACKTRACKS_MAX} times"))
        }
        _ => {
            let mut reason = error.masked_with("the value").to_string();
            let cause = if let Kind::PropertyNames { error } = error.kind() { error } else { error };
            if let Kind::Pattern { pattern } = cause.kind() {
                reason = reason
                    .replace(&format!("\"{pattern}\""), &format!("\"{}\"", translations.written(pattern)));
            }
            Mismatch::new(format!("{reason:.400}"))
        }
    };
    if is_guess {
        mismatch.reason.push_str(" (in the closest of several alternatives)");
    }
    // A JSON pointer does not distinguish an array index from a numeric key, so follow it through the record.
    let mut value = record;
    let mut path = Vec::new();
    for segment in error.instance_path().as_str().split('/').skip(1) {
        let key = segment.replace("~1", "/").replace("~0", "~");
        let index = key.parse::<usize>().ok().filter(|_| value.is_array());
        value = index.map_or(&value[&key], |index| &value[index]);
        path.push((index, key));
    }
    path.iter().rev().fold(mismatch, |mismatch, (index, key)| match index {
        Some(index) => mismatch.in_item(*index),
        None => mismatch.in_field(key),
    })
}
