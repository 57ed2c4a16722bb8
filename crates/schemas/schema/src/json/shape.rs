//! Computes the shape of a JSON Schema's records. Decoding never rewrites a value, so a type without a single JSON form becomes
//! [`Shape::Json`]. So do recursive types, and types beyond this module's limits. A record's fields are the declared properties.

use std::collections::HashMap;

use super::model::{Kind, Model, Object, ROOT_TERM, TermId};
use crate::{Field, Shape, limits::DEPTH_MAX};

/// The step budget of one shape. Each visited term costs one step, and property names cost steps by their length. References can make a
/// shape exponentially larger than its schema.
const SHAPE_STEPS_MAX: usize = 100_000;
const NAME_BYTES_PER_STEP: usize = 32;

pub(super) fn from_model(model: &Model) -> Shape {
    ShapeBuilder { model, path: Vec::new(), steps: 0 }.shape_or_json(ROOT_TERM)
}

struct ShapeBuilder<'a> {
    model: &'a Model,
    path: Vec<TermId>,
    steps: usize,
}

impl ShapeBuilder<'_> {
    fn shape_or_json(&mut self, id: TermId) -> Shape {
        self.term_shape(id).unwrap_or(Shape::Json)
    }

    /// Returns the shape of a term, or `None` at a limit or a cycle. `None` propagates, because the other parts of a product can't
    /// substitute for a missing one.
    fn term_shape(&mut self, id: TermId) -> Option<Shape> {
        let id = self.model.resolve(id);
        self.steps += 1;
        if self.steps > SHAPE_STEPS_MAX || self.path.len() == DEPTH_MAX || self.path.contains(&id) {
            return None;
        }
        self.path.push(id);
        let shape = self.kind_shape(self.model.kind(id));
        self.path.pop();
        shape
    }

    fn kind_shape(&mut self, kind: &Kind) -> Option<Shape> {
        Some(match kind {
            Kind::Any | Kind::Not(_) | Kind::Conditional => Shape::Json,
            Kind::Never | Kind::Null => Shape::Null,
            Kind::Boolean => Shape::Boolean,
            Kind::Number(number) => number.shape.clone(),
            Kind::String(text) => text.shape.clone(),
            Kind::Values(_, shape) => shape.clone(),
            Kind::Array(array) => {
                let mut shapes: Vec<_> = array.tuple.iter().map(|item| self.shape_or_json(*item)).collect();
                shapes.push(array.rest.map_or(Shape::Json, |rest| self.shape_or_json(rest)));
                Shape::List(Box::new(union_shape(shapes)))
            }
            Kind::Object(object) => self.object_shape(object),
            Kind::Sum(_, branches) => union_shape(self.term_shapes(branches)?),
            Kind::Product(parts) => {
                self.term_shapes(parts)?.into_iter().fold(Shape::Json, intersection_shape)
            }
        })
    }

    fn term_shapes(&mut self, ids: &[TermId]) -> Option<Vec<Shape>> {
        ids.iter().map(|id| self.term_shape(*id)).collect()
    }

    fn object_shape(&mut self, object: &Object) -> Shape {
        if object.properties.is_empty() {
            let Some(rest) = object.rest else { return Shape::Json };
            let values = object.patterns.iter().map(|(_, term)| *term).chain([rest]);
            return match union_shape(values.map(|term| self.shape_or_json(term)).collect()) {
                Shape::Json | Shape::Null => Shape::Json,
                value => Shape::Map(Box::new(value)),
            };
        }
        let mut properties: Vec<_> = object.properties.iter().collect();
        properties.sort_by_key(|(_, property)| property.position);
        self.steps += properties.iter().map(|(name, _)| name.len() / NAME_BYTES_PER_STEP).sum::<usize>();
        let field =
            |(name, term): (&String, TermId)| Field { name: name.clone(), shape: self.shape_or_json(term) };
        Shape::Record(
            properties.into_iter().map(|(name, property)| (name, property.term)).map(field).collect(),
        )
    }
}

/// Returns the shape of a value that may have any of `shapes`.
fn union_shape(shapes: Vec<Shape>) -> Shape {
    let either = |a, b| match (a, b) {
        (Shape::Null, other) | (other, Shape::Null) => other,
        (a, b) if a == b => a,
        _ => Shape::Json,
    };
    shapes.into_iter().fold(Shape::Null, either)
}

/// Returns the shape of a value that has both shapes.
fn intersection_shape(a: Shape, b: Shape) -> Shape {
    match (a, b) {
        (Shape::Record(mut fields), Shape::Record(more)) => {
            let known: HashMap<_, _> =
                more.iter().enumerate().map(|(index, it)| (it.name.clone(), index)).collect();
            let mut more: Vec<_> = more.into_iter().map(Some).collect();
            for field in &mut fields {
                if let Some(same) = known.get(&field.name).and_then(|index| more[*index].take()) {
                    field.shape =
                        intersection_shape(std::mem::replace(&mut field.shape, Shape::Json), same.shape);
                }
            }
            fields.extend(more.into_iter().flatten());
            Shape::Record(fields)
        }
        (Shape::List(a), Shape::List(b)) => Shape::List(Box::new(intersection_shape(*a, *b))),
        (Shape::Json | Shape::Map(_), other @ Shape::Record(_)) | (Shape::Json, other) | (other, _) => other,
    }
}
