//! The declared columns, and fields of them, that no event has. Their names are probably wrong.
//!
//! Contract: a field is reported only if an event has had the object that lacks it.

use datafusion::arrow::datatypes::{DataType, Fields};
use klamm_sql_core::excerpt;

use super::connect::{Object, field_of};

/// A warning names so many of the fields that an event has instead.
const NAMES_MAX: usize = 20;

/// What has not been seen of the fields of one object.
#[derive(Default)]
pub(super) struct Unseen {
    /// Each with whether it was seen, and with its own fields. One is removed once all of it was seen.
    fields: Vec<(String, bool, Unseen)>,
    /// Those of the first object. None until there is one.
    names: Option<String>,
}

impl Unseen {
    pub(super) fn new(fields: &Fields) -> Self {
        let fields = fields.iter().map(|field| match field.data_type() {
            DataType::Struct(inner) => (field.name().clone(), false, Self::new(inner)),
            _ => (field.name().clone(), false, Self::default()),
        });
        Self { fields: fields.collect(), names: None }
    }

    pub(super) fn observe(&mut self, object: &Object<'_>) {
        self.names.get_or_insert_with(|| {
            let names = object.keys().take(NAMES_MAX).map(|name| excerpt(name.as_bytes()));
            let more = (object.len() > NAMES_MAX).then(|| "…".to_owned());
            names.chain(more).collect::<Vec<_>>().join(", ")
        });
        self.fields.retain_mut(|(name, is_seen, inner)| {
            let Some(value) = field_of(object, name) else { return true };
            *is_seen = true;
            if !inner.fields.is_empty()
                && let Ok(object) = serde_json::from_str::<Object<'_>>(value.get())
            {
                inner.observe(&object);
            }
            !inner.fields.is_empty()
        });
    }

    /// The warnings. `prefix` is the path of the object, such as `address.`.
    pub(super) fn remarks(&self, prefix: &str, table: &str) -> Vec<String> {
        let Some(names) = &self.names else { return Vec::new() };
        let remarks = self.fields.iter().flat_map(|(name, is_seen, inner)| match is_seen {
            true => inner.remarks(&format!("{prefix}{name}."), table),
            false => vec![format!(
                "the column {prefix}{name} of {table} is NULL, since no event has such a field; declare it with the source's name (one event has: {names})"
            )],
        });
        remarks.collect()
    }
}
