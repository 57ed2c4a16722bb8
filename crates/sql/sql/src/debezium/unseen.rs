//! Finds the declared columns and nested fields that no event has. Their names are probably misspelled.
//!
//! Contract: a nested field is reported only if some event contained its parent object.

use datafusion::arrow::datatypes::{DataType, Fields};
use klamm_debezium::RawObject;
use klamm_sql_core::excerpt;

use super::connect::find_field;

/// The maximum number of an event's actual field names that a warning lists.
const EXAMPLE_NAMES_MAX: usize = 20;

/// Tracks the declared fields of one object that no event has contained so far.
#[derive(Default)]
pub(super) struct UnseenFields {
    /// Each field's name, whether it was seen, and its nested fields. A field is removed once it and all its nested fields were seen.
    fields: Vec<(String, bool, UnseenFields)>,
    /// The field names of the first observed object, for the warning. `None` until an object is observed.
    example_names: Option<String>,
}

impl UnseenFields {
    pub(super) fn new(fields: &Fields) -> Self {
        let fields = fields.iter().map(|field| match field.data_type() {
            DataType::Struct(inner) => (field.name().clone(), false, Self::new(inner)),
            _ => (field.name().clone(), false, Self::default()),
        });
        Self { fields: fields.collect(), example_names: None }
    }

    pub(super) fn observe(&mut self, object: &RawObject<'_>) {
        self.example_names.get_or_insert_with(|| {
            let names = object.keys().take(EXAMPLE_NAMES_MAX).map(|name| excerpt(name.as_bytes()));
            let more = (object.len() > EXAMPLE_NAMES_MAX).then(|| "…".to_owned());
            names.chain(more).collect::<Vec<_>>().join(", ")
        });
        self.fields.retain_mut(|(name, is_seen, inner)| {
            let Some(value) = find_field(object, name) else { return true };
            *is_seen = true;
            if !inner.fields.is_empty()
                && let Ok(object) = serde_json::from_str::<RawObject<'_>>(value.get())
            {
                inner.observe(&object);
            }
            !inner.fields.is_empty()
        });
    }

    /// Returns a warning for each field that was never seen. `prefix` is the path of the object, such as `address.`.
    pub(super) fn unseen_field_warnings(&self, prefix: &str, table: &str) -> Vec<String> {
        let Some(names) = &self.example_names else { return Vec::new() };
        let remarks = self.fields.iter().flat_map(|(name, is_seen, inner)| match is_seen {
            true => inner.unseen_field_warnings(&format!("{prefix}{name}."), table),
            false => vec![format!(
                "the column {prefix}{name} of {table} is NULL, since no event has such a field; declare it with the source's name (one event has: {names})"
            )],
        });
        remarks.collect()
    }
}
