//! Finds or creates the column of each field of one schema.

use std::collections::BTreeMap;

use klamm_schema::Side;

use super::{Binding, FIELDS_MAX, Incompatible, OnIncompatible, Origin, Writer, free_name};
use crate::{
    schema::{Field, Primitive, Type},
    source::{Scalar, SourceField, SourceType},
};

fn fits(source: &SourceType, column: &Type) -> bool {
    match (source, column) {
        (SourceType::Primitive(Scalar { primitive, .. }), Type::Primitive(column)) => {
            column.widened_for(*primitive).is_some()
        }
        (SourceType::Struct(_), Type::Struct(_)) => true,
        (SourceType::List(item), Type::List(element)) => fits(item, &element.kind),
        (SourceType::Map(value), Type::Map(entry)) => fits(value, &entry[1].kind),
        _ => false,
    }
}

/// Describes a type, and what its values stand for.
fn describe(kind: &Type, meaning: &str) -> String {
    if meaning.is_empty() { kind.to_string() } else { format!("{kind} ({meaning})") }
}

pub(super) struct Binder<'a> {
    pub(super) writer: Writer<'a>,
    pub(super) policy: OnIncompatible,
    pub(super) last_id: &'a mut i32,
    pub(super) origins: &'a mut BTreeMap<i32, Origin>,
}

impl Binder<'_> {
    fn next_id(&mut self) -> Result<i32, Incompatible> {
        *self.last_id += 1;
        if *self.last_id > FIELDS_MAX { Err(Incompatible::TooManyFields) } else { Ok(*self.last_id) }
    }

    /// Returns a column type for `source`. Its structs get their fields when they are bound.
    fn new_type(&mut self, source: &SourceType) -> Result<Type, Incompatible> {
        Ok(match source {
            SourceType::Primitive(Scalar { primitive, .. }) => Type::Primitive(*primitive),
            SourceType::Struct(_) => Type::Struct(Vec::new()),
            SourceType::List(item) => {
                Type::List(Box::new(Field::optional(self.next_id()?, "element", self.new_type(item)?)))
            }
            SourceType::Map(value) => Type::Map(Box::new([
                Field::required(self.next_id()?, "key", Primitive::String),
                Field::optional(self.next_id()?, "value", self.new_type(value)?),
            ])),
        })
    }

    /// Returns how closely a column's origin matches a field, where 0 is closest, or None if it does not.
    fn distance(&self, origin: &Origin, source: &SourceField) -> Option<u8> {
        let number = origin.number.as_ref().map(|(message, number)| (message.as_str(), *number));
        let had_name = origin.names.iter().skip(1).any(|name| *name == source.name);
        if origin.is_key != (self.writer.side == Side::Key) {
            None
        } else if number.is_some() && number == self.writer.message.zip(source.identity.number) {
            Some(0)
        } else if had_name
            && self.writer.id < *origin.named_until.get(&source.name).unwrap_or(&origin.named_by)
        {
            // In a later schema, the name belongs to another field.
            Some(1)
        } else if origin.names.first() == Some(&source.name) {
            Some(2)
        } else {
            let has_alias = origin.names.iter().any(|name| source.identity.aliases.contains(name));
            (has_alias || had_name && self.writer.id == i32::MAX).then_some(3)
        }
    }

    pub(super) fn bind_fields(
        &mut self,
        sources: &[Option<SourceField>],
        fields: &mut Vec<Field>,
        parent: &str,
    ) -> Result<Vec<Option<Binding>>, Incompatible> {
        // Each column is a candidate for only one field, so no two fields can share it.
        let mut candidates = vec![Vec::new(); sources.len()];
        for (position, field) in fields.iter().enumerate() {
            let Some(origin) = self.origins.get(&field.id) else { continue };
            let distances = sources.iter().enumerate();
            let closest = distances
                .filter_map(|(index, source)| Some((self.distance(origin, source.as_ref()?)?, index)))
                .min();
            if let Some((distance, index)) = closest {
                candidates[index].push((distance, position));
            }
        }
        let bind = |(source, candidates): (&Option<SourceField>, &Vec<_>)| {
            source.as_ref().map(|source| self.bind_field(source, candidates, fields, parent)).transpose()
        };
        sources.iter().zip(&candidates).map(bind).collect()
    }

    fn bind_field(
        &mut self,
        source: &SourceField,
        candidates: &[(u8, usize)],
        fields: &mut Vec<Field>,
        parent: &str,
    ) -> Result<Binding, Incompatible> {
        let path = format!("{parent}{:.200}", source.name);
        let meaning = |position: usize| self.origins[&fields[position].id].meaning.as_deref();
        let fitting = candidates.iter().filter_map(|&(distance, position)| {
            let is_fit = |kind: &SourceType| {
                fits(kind, &fields[position].kind)
                    && meaning(position).is_none_or(|known| known == kind.meaning())
            };
            Some((
                distance,
                position,
                [&source.kind].into_iter().chain(&source.fallback).position(is_fit)? > 0,
            ))
        });
        let (_, position, uses_fallback) = fitting.min().unwrap_or((0, fields.len(), false));
        let others =
            candidates.iter().filter(|(_, other)| *other != position).map(|(_, other)| fields[*other].id);
        let other_ids = others.flat_map(|id| [id].into_iter().chain(self.origins[&id].nanos)).collect();
        if position == fields.len() {
            let old = candidates
                .iter()
                .min()
                .map(|(_, old)| describe(&fields[*old].kind, meaning(*old).unwrap_or_default()));
            let (id, kind) = (self.next_id()?, self.new_type(&source.kind)?);
            if let Some(old) = old.filter(|_| self.policy != OnIncompatible::AddColumn) {
                return Err(Incompatible::Type { path, old, new: describe(&kind, source.kind.meaning()) });
            }
            fields.push(Field::optional(id, &free_name(fields, &source.name), kind));
        }
        let kind = source.fallback.as_ref().filter(|_| uses_fallback).unwrap_or(&source.kind);
        let nanos = self.update_origin(source, kind, fields, position)?;
        Ok(Binding { nanos, uses_fallback, other_ids, ..self.bind_type(kind, &mut fields[position], &path)? })
    }

    /// Records that `source` fills the column at `position`, which may rename it. Returns the id of the column for its nanoseconds.
    fn update_origin(
        &mut self,
        source: &SourceField,
        kind: &SourceType,
        fields: &mut Vec<Field>,
        position: usize,
    ) -> Result<Option<i32>, Incompatible> {
        let (id, writer) = (fields[position].id, self.writer);
        let mut origin = self.origins.remove(&id).unwrap_or_else(|| Origin {
            is_key: writer.side == Side::Key,
            names: vec![source.name.clone()],
            named_by: writer.id,
            number: writer.message.map(str::to_owned).zip(source.identity.number),
            ..Origin::default()
        });
        origin.meaning.get_or_insert_with(|| kind.meaning().to_owned());
        let is_newer = writer.id > origin.named_by
            || writer.id == origin.named_by && !origin.names.contains(&source.name);
        if let Some(old_name) = origin.names.first().filter(|name| is_newer && **name != source.name).cloned()
        {
            for name in &origin.names[1..] {
                origin.named_until.entry(name.clone()).or_insert(origin.named_by);
            }
            origin.named_until.insert(old_name.clone(), writer.id);
            origin.first_name.get_or_insert(old_name);
            origin.names.retain(|name| *name != source.name);
            origin.names.insert(0, source.name.clone());
            origin.named_by = writer.id;
            fields[position].name.clear();
            fields[position].name = free_name(fields, &source.name);
            if let Some(nanos) = fields.iter().position(|field| Some(field.id) == origin.nanos) {
                fields[nanos].name.clear();
                fields[nanos].name = free_name(fields, &format!("{}_nanos", fields[position].name));
            }
        }
        for name in source.identity.aliases.iter().chain([&source.name]) {
            if !origin.names.contains(name) {
                origin.names.push(name.clone());
                origin.named_until.insert(name.clone(), writer.id.max(origin.named_by));
            }
        }
        if matches!(kind, SourceType::Primitive(Scalar { has_nanos: true, .. })) && origin.nanos.is_none() {
            let name = free_name(fields, &format!("{}_nanos", fields[position].name));
            fields.push(Field::optional(*origin.nanos.insert(self.next_id()?), &name, Primitive::Int));
        }
        Ok(self.origins.entry(id).or_insert(origin).nanos)
    }

    fn bind_type(
        &mut self,
        source: &SourceType,
        field: &mut Field,
        path: &str,
    ) -> Result<Binding, Incompatible> {
        let children = match (source, &mut field.kind) {
            (SourceType::Primitive(Scalar { primitive, .. }), Type::Primitive(column)) => {
                *column = column.widened_for(*primitive).expect("the field fits its column");
                Vec::new()
            }
            (SourceType::Struct(sources), Type::Struct(fields)) => {
                self.bind_fields(sources, fields, &format!("{path}."))?
            }
            (SourceType::List(item), Type::List(element)) => vec![Some(self.bind_type(item, element, path)?)],
            (SourceType::Map(value), Type::Map(entry)) => {
                vec![Some(self.bind_type(value, &mut entry[1], path)?)]
            }
            _ => unreachable!("the field fits its column"),
        };
        Ok(Binding { id: field.id, nanos: None, uses_fallback: false, other_ids: Vec::new(), children })
    }
}
