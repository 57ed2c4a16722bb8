//! The shape of a schema's records. Decoding rewrites no value, so whatever has no single form is [`Shape::Json`]. So is a type within
//! itself, and what lies beyond the limits here. A record's fields are the declared properties.

use std::collections::HashMap;

use super::model::{Kind, Model, Object, ROOT, TermId};
use crate::{Field, Shape, limits::DEPTH_MAX};

/// The terms that are visited, where a name counts by its length. References can make a shape exponentially larger than its schema.
const STEPS_MAX: usize = 100_000;
const STEP_BYTES: usize = 32;

pub(super) fn of(model: &Model) -> Shape {
    Walk { model, path: Vec::new(), steps: 0 }.value(ROOT)
}

struct Walk<'a> {
    model: &'a Model,
    path: Vec<TermId>,
    steps: usize,
}

impl Walk<'_> {
    fn value(&mut self, id: TermId) -> Shape {
        self.term(id).unwrap_or(Shape::Json)
    }

    /// Nothing if the walk was cut short: other parts of a product can't stand in for this one.
    fn term(&mut self, id: TermId) -> Option<Shape> {
        let id = self.model.resolve(id);
        self.steps += 1;
        if self.steps > STEPS_MAX || self.path.len() == DEPTH_MAX || self.path.contains(&id) {
            return None;
        }
        self.path.push(id);
        let shape = self.kind(self.model.kind(id));
        self.path.pop();
        shape
    }

    fn kind(&mut self, kind: &Kind) -> Option<Shape> {
        Some(match kind {
            Kind::Any | Kind::Not(_) | Kind::Conditional => Shape::Json,
            Kind::Never | Kind::Null => Shape::Null,
            Kind::Boolean => Shape::Boolean,
            Kind::Number(number) => number.shape.clone(),
            Kind::String(text) => text.shape.clone(),
            Kind::Values(_, shape) => shape.clone(),
            Kind::Array(array) => {
                let mut shapes: Vec<_> = array.tuple.iter().map(|item| self.value(*item)).collect();
                shapes.push(array.rest.map_or(Shape::Json, |rest| self.value(rest)));
                Shape::List(Box::new(common(shapes)))
            }
            Kind::Object(object) => self.object(object),
            Kind::Sum(_, branches) => common(self.terms(branches)?),
            Kind::Product(parts) => self.terms(parts)?.into_iter().fold(Shape::Json, both),
        })
    }

    fn terms(&mut self, ids: &[TermId]) -> Option<Vec<Shape>> {
        ids.iter().map(|id| self.term(*id)).collect()
    }

    fn object(&mut self, object: &Object) -> Shape {
        if object.properties.is_empty() {
            let Some(rest) = object.rest else { return Shape::Json };
            let values = object.patterns.iter().map(|(_, term)| *term).chain([rest]);
            return match common(values.map(|term| self.value(term)).collect()) {
                Shape::Json | Shape::Null => Shape::Json,
                value => Shape::Map(Box::new(value)),
            };
        }
        let mut properties: Vec<_> = object.properties.iter().collect();
        properties.sort_by_key(|(_, property)| property.position);
        self.steps += properties.iter().map(|(name, _)| name.len() / STEP_BYTES).sum::<usize>();
        let field = |(name, term): (&String, TermId)| Field { name: name.clone(), shape: self.value(term) };
        Shape::Record(
            properties.into_iter().map(|(name, property)| (name, property.term)).map(field).collect(),
        )
    }
}

/// The shape of a value that has one of these.
fn common(shapes: Vec<Shape>) -> Shape {
    let either = |a, b| match (a, b) {
        (Shape::Null, other) | (other, Shape::Null) => other,
        (a, b) if a == b => a,
        _ => Shape::Json,
    };
    shapes.into_iter().fold(Shape::Null, either)
}

/// The shape of a value that has both.
fn both(a: Shape, b: Shape) -> Shape {
    match (a, b) {
        (Shape::Record(mut fields), Shape::Record(more)) => {
            let known: HashMap<_, _> =
                more.iter().enumerate().map(|(index, it)| (it.name.clone(), index)).collect();
            let mut more: Vec<_> = more.into_iter().map(Some).collect();
            for field in &mut fields {
                if let Some(same) = known.get(&field.name).and_then(|index| more[*index].take()) {
                    field.shape = both(std::mem::replace(&mut field.shape, Shape::Json), same.shape);
                }
            }
            fields.extend(more.into_iter().flatten());
            Shape::Record(fields)
        }
        (Shape::List(a), Shape::List(b)) => Shape::List(Box::new(both(*a, *b))),
        (Shape::Json | Shape::Map(_), other @ Shape::Record(_)) | (Shape::Json, other) | (other, _) => other,
    }
}
