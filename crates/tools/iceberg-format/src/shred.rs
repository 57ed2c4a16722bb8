//! Distributes the values of a decoded record over a table's leaf columns.

use std::{collections::BTreeSet, mem, slice};

use klamm_schema::{Datum, Mismatch};

use crate::{
    columns::{Cell, Columns, with_number_cell},
    conversion::Conversion,
    layout::{FieldLayout, Layout, Levels},
    mapping::Binding,
    schema::Primitive,
    source::{SourceField, SourceType},
    warning::Warning,
};

/// A null struct takes a level in each of its columns, so a small record could otherwise fill the memory.
const ROW_BYTES_MAX: usize = 128 << 20;

/// How the fields of a struct, or the top-level fields, are stored. A field without a column is `None`.
pub(crate) struct Plan(Vec<Option<(String, Step)>>);

struct Step {
    field: FieldLayout,
    /// The leaf with a timestamp's nanoseconds.
    nanos: Option<usize>,
    /// The leaves of the columns that the field has for its other types.
    other_leaves: Vec<usize>,
    kind: StepKind,
}

enum StepKind {
    Leaf(Primitive),
    Converted(Primitive, Conversion),
    /// `absent` has the struct's leaves that this schema does not fill.
    Struct {
        fields: Plan,
        absent: Vec<usize>,
    },
    Entries {
        has_keys: bool,
        item: Box<Step>,
    },
}

impl Plan {
    pub(crate) fn new(
        sources: &[Option<SourceField>],
        bindings: &[Option<Binding>],
        layout: &Layout,
    ) -> Self {
        let step = |(source, binding): (&Option<SourceField>, &Option<Binding>)| {
            let (source, binding) = source.as_ref().zip(binding.as_ref())?;
            let kind = source.fallback.as_ref().filter(|_| binding.uses_fallback).unwrap_or(&source.kind);
            Some((source.name.clone(), Step::new(kind, binding, layout)))
        };
        Self(sources.iter().zip(bindings).map(step).collect())
    }

    /// Returns the leaves of all columns of a top-level field.
    pub(crate) fn all_leaves(&self, position: usize) -> impl Iterator<Item = usize> {
        self.0[position].iter().flat_map(|(_, step)| step.leaves().chain(step.other_leaves.iter().copied()))
    }

    /// Appends the values of the top-level fields to the current row. `skipped` has the positions of fields to leave null, each with the
    /// number of its values.
    pub(crate) fn append(
        &self,
        datums: &[Datum<'_>],
        skipped: &[(usize, usize)],
        columns: &mut Columns,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), Mismatch> {
        let bytes_max = columns.bytes() + ROW_BYTES_MAX;
        let mut shredder =
            Shredder { datums: datums.iter(), bytes_max, columns, has_infinity: false, warnings };
        let mut start = 0;
        for (position, count) in skipped {
            shredder.fields(&self.0[start..*position], 0)?;
            shredder.datums.nth(count - 1);
            start = position + 1;
        }
        shredder.fields(&self.0[start..], 0)
    }
}

impl Step {
    fn new(source: &SourceType, binding: &Binding, layout: &Layout) -> Self {
        let field = layout.fields[&binding.id].clone();
        let kind = match source {
            SourceType::Primitive(scalar) => {
                let primitive = layout.leaves[field.leaves.start].primitive;
                scalar.conversion.map_or(StepKind::Leaf(primitive), |conversion| {
                    StepKind::Converted(primitive, conversion)
                })
            }
            SourceType::Struct(sources) => {
                let fields = Plan::new(sources, &binding.children, layout);
                let filled: BTreeSet<_> =
                    fields.0.iter().flatten().flat_map(|(_, step)| step.leaves()).collect();
                StepKind::Struct {
                    fields,
                    absent: field.leaves.clone().filter(|leaf| !filled.contains(leaf)).collect(),
                }
            }
            SourceType::List(item) | SourceType::Map(item) => {
                let item =
                    Self::new(item, binding.children[0].as_ref().expect("items have a column"), layout);
                StepKind::Entries { has_keys: matches!(source, SourceType::Map(_)), item: Box::new(item) }
            }
        };
        let other_leaves = binding.other_ids.iter().flat_map(|id| layout.fields[id].leaves.clone()).collect();
        Self { field, nanos: binding.nanos.map(|id| layout.fields[&id].leaves.start), other_leaves, kind }
    }

    fn leaves(&self) -> impl Iterator<Item = usize> {
        self.field.leaves.clone().chain(self.nanos)
    }
}

struct Shredder<'a> {
    datums: slice::Iter<'a, Datum<'a>>,
    columns: &'a mut Columns,
    bytes_max: usize,
    /// True if the current field has an infinite value.
    has_infinity: bool,
    warnings: &'a mut Vec<Warning>,
}

impl<'a> Shredder<'a> {
    #[inline]
    fn next_datum(&mut self) -> &'a Datum<'a> {
        self.datums.next().expect("the values follow the schema")
    }

    fn fields(&mut self, fields: &[Option<(String, Step)>], repetition: i16) -> Result<(), Mismatch> {
        for field in fields {
            match field {
                Some((name, step)) => {
                    self.value(step, repetition).map_err(|error| error.in_field(name))?;
                    if mem::take(&mut self.has_infinity) {
                        self.warnings.push(Warning::Infinity(name.clone()));
                    }
                }
                None => _ = self.next_datum(),
            }
        }
        Ok(())
    }

    /// Appends the next value. The most frequent kinds need no call.
    #[inline(always)]
    fn value(&mut self, step: &Step, repetition: i16) -> Result<(), Mismatch> {
        let leaf = step.field.leaves.start;
        match (&step.kind, self.next_datum()) {
            (StepKind::Leaf(_), Datum::Bytes(bytes)) => {
                self.columns.push(leaf, repetition, Cell::Bytes(bytes))
            }
            (StepKind::Leaf(primitive), &Datum::Integer(number)) if *primitive != Primitive::Double => {
                self.columns.push(leaf, repetition, Cell::Word(number))
            }
            (_, datum) => return self.other_value(step, datum, repetition),
        }
        Ok(())
    }

    fn other_value(&mut self, step: &Step, datum: &Datum<'_>, repetition: i16) -> Result<(), Mismatch> {
        let present = Levels { repetition, ..step.field.max };
        match (&step.kind, datum) {
            (_, Datum::Null) => self
                .columns
                .push_nulls(step.leaves(), Levels { definition: present.definition - 1, repetition }),
            (_, Datum::Entries(0)) => self.columns.push_nulls(step.leaves(), present),
            (StepKind::Leaf(primitive), datum) => self.leaf(step, *primitive, datum, repetition)?,
            (&StepKind::Converted(primitive, conversion), datum) => {
                let clamped = conversion.clamp_infinity(datum).inspect(|_| self.has_infinity = true);
                let converted =
                    clamped.map_or_else(|| conversion.apply(datum, &mut self.datums, primitive), Ok)?;
                self.leaf(step, primitive, &converted, repetition)?;
            }
            (StepKind::Struct { fields, absent }, _) => {
                self.columns.push_nulls(absent.iter().copied(), present);
                self.fields(&fields.0, repetition)?;
            }
            (StepKind::Entries { has_keys, item }, Datum::Entries(count)) => {
                let mut keys = Vec::new();
                for index in 0..*count {
                    if self.columns.bytes() > self.bytes_max {
                        return Err(Mismatch::new(format!("the row takes more than {ROW_BYTES_MAX} bytes")));
                    }
                    let repetition = if index == 0 { repetition } else { step.field.max.repetition + 1 };
                    if *has_keys && let Datum::Bytes(key) = self.next_datum() {
                        self.columns.push(step.field.leaves.start, repetition, Cell::Bytes(key));
                        keys.push(key);
                    }
                    self.value(item, repetition).map_err(|error| error.in_item(index))?;
                }
                // Some readers fail the whole query at such a map.
                keys.sort_unstable();
                if keys.windows(2).any(|pair| pair[0] == pair[1]) {
                    return Err(Mismatch::new("the map has a key twice"));
                }
            }
            (StepKind::Entries { .. }, _) => unreachable!("the values follow the schema"),
        }
        Ok(())
    }

    fn leaf(
        &mut self,
        step: &Step,
        primitive: Primitive,
        datum: &Datum<'_>,
        repetition: i16,
    ) -> Result<(), Mismatch> {
        let leaf = step.field.leaves.start;
        let float = |number: f64| Cell::Word(number.to_bits().cast_signed());
        let cell = match (datum, primitive) {
            (&Datum::Float(number), _) => float(number),
            (&Datum::Integer(number), Primitive::Double) if number as f64 as i128 == i128::from(number) => {
                float(number as f64)
            }
            (Datum::Integer(number), Primitive::Double) => {
                return Err(Mismatch::new(format!("a double can't hold {number} exactly")));
            }
            (&Datum::Integer(number), _) => Cell::Word(number),
            (Datum::Bytes(bytes), _) => Cell::Bytes(bytes),
            (&Datum::Decimal(number), Primitive::Decimal { precision, .. }) => {
                if number.unsigned_abs() >= 10u128.pow(precision) {
                    return Err(Mismatch::new(format!("the number has more than {precision} digits")));
                }
                with_number_cell(primitive, number, |cell| self.columns.push(leaf, repetition, cell));
                return Ok(());
            }
            (&Datum::Timestamp { micros, nanos }, _) => {
                match step.nanos {
                    Some(leaf) => self.columns.push(leaf, repetition, Cell::Word(nanos.into())),
                    None if nanos == 0 => {}
                    None => {
                        return Err(Mismatch::new(
                            "the timestamp has nanoseconds, and its column holds microseconds",
                        ));
                    }
                }
                Cell::Word(micros)
            }
            _ => unreachable!("the values follow the schema"),
        };
        self.columns.push(leaf, repetition, cell);
        Ok(())
    }
}
