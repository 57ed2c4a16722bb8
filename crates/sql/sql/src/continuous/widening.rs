//! Decides whether a view can continue when an inferred column gets a wider type. No I/O.
//!
//! Contract: the view can continue if the records so far would have produced the same values with the wider type. In results and in
//! aggregate states, integers and decimals may become doubles that have all their whole digits. No other type there may change.

use super::{drift::can_convert, pipeline::Pipeline};
use crate::{entry::TopicLayout, topic::hidden};

/// Returns `layout` with its column types widened to hold `value` too. New fields are not added.
pub(super) fn widen_layout(layout: &TopicLayout, value: Option<&[u8]>) -> TopicLayout {
    let mut wider = layout.widened(value.into_iter());
    let widened_column =
        |old: &(String, String)| wider.columns.iter().find(|new| new.0 == old.0).unwrap_or(old).clone();
    wider.columns = layout.columns.iter().map(widened_column).collect();
    wider
}

/// Returns the reason why the view cannot continue with the `new` plan, or `None` if it can. The caller must still check that the stored
/// integers fit in doubles.
pub(super) fn incompatibility(old: &Pipeline, new: &Pipeline) -> Option<String> {
    let mut results = old.schema.fields().iter().zip(new.schema.fields());
    if let Some((old, new)) = results.find(|(old, new)| match &**old.name() {
        hidden::KEY => old.data_type() != new.data_type(),
        _ => !can_convert(old.data_type(), new.data_type()),
    }) {
        return Some(format!(
            "its column {} would change from {} to {}",
            old.name(),
            old.data_type(),
            new.data_type()
        ));
    }
    let mut groups = old.grouped.iter().zip(&new.grouped);
    let mut joins = old.join.iter().zip(&new.join);
    if groups.any(|(old, new)| !new.aggregator.can_convert_from(&old.aggregator))
        || joins.any(|(old, new)| old.encoding() != new.encoding())
        || old.grouped.is_some() && old.upsert_encoding() != new.upsert_encoding()
    {
        return Some("its state has the narrower type".to_owned());
    }
    let were_null = old.inputs.iter().zip(&new.inputs).all(|(old, new)| {
        let inference = old.source.layout.inference.as_deref();
        let was_null =
            |name| inference.and_then(|all| all.field(name)).is_some_and(|field| field.is_all_null());
        let is_same = |field| new.decoder.schema().fields().iter().any(|new| new == field);
        old.decoder.schema().fields().iter().all(|field| is_same(field) || was_null(field.name()))
    });
    (!were_null && old.operations != new.operations).then(|| {
        "earlier records would give other results with the wider type, as in a division of whole numbers"
            .to_owned()
    })
}
