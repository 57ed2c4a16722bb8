//! Whether a view can go on when an inferred column gets a wider type. Pure.
//!
//! Contract: it can if the records so far would have given the same values with the wider type. In results and in the states of aggregates,
//! whole numbers may become doubles, as long as doubles hold them. All other types there stay.

use super::{drift::can_convert, pipeline::Pipeline};
use crate::{entry::Layout, topic::hidden};

/// The columns of `layout`, with types that hold this value, too. New fields stay out.
pub(super) fn widened(layout: &Layout, value: Option<&[u8]>) -> Layout {
    let mut wider = layout.widened(value.into_iter());
    let now = |old: &(String, String)| wider.columns.iter().find(|new| new.0 == old.0).unwrap_or(old).clone();
    wider.columns = layout.columns.iter().map(now).collect();
    wider
}

/// Why the view can't go on with the `new` plan; None if it can, given that its stored numbers are exact.
pub(super) fn obstacle(old: &Pipeline, new: &Pipeline) -> Option<String> {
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
    if groups.any(|(old, new)| !new.folding.can_continue(&old.folding))
        || joins.any(|(old, new)| old.encoding() != new.encoding())
    {
        return Some("its state has the narrower type".to_owned());
    }
    let were_null = old.inputs.iter().zip(&new.inputs).all(|(old, new)| {
        let inference = old.source.layout.inference.as_deref();
        let was_null =
            |name| inference.and_then(|all| all.field(name)).is_some_and(|field| field.is_unknown());
        let is_same = |field| new.decoder.schema().fields().iter().any(|new| new == field);
        old.decoder.schema().fields().iter().all(|field| is_same(field) || was_null(field.name()))
    });
    (!were_null && old.operations != new.operations).then(|| {
        "earlier records would give other results with the wider type, as in a division of whole numbers"
            .to_owned()
    })
}
