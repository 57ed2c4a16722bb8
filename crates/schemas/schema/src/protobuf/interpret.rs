//! Converts a file's options and default values to typed values, from their text or from their encoding in a descriptor.
//!
//! Like Confluent's registry, this accepts a custom option that no imported file declares. Such an option keeps its written form.

use std::collections::{BTreeSet, HashSet};

use super::{
    error::{CompileError, ErrorKind, Position, Result},
    literal::{Assignment, Literal, NamePart},
    pool::{Edition, Field, Kind, Label, MessageValue, Options, Pool, Value, scalar_of},
    scalar::{Scalar, ScalarValue},
    symbols::{Definition, ROOT},
    wire::{FieldReader, WireType, WireValue},
};
use crate::limits::{CLOSURE_BYTES_MAX, DEPTH_MAX};

/// The message and the number of each field in a descriptor's options that no imported file declares.
pub(super) type UnknownOptions = BTreeSet<(String, u32)>;

/// The maximum number of unknown options that are reported.
const UNKNOWN_OPTIONS_MAX: usize = 100;

/// The place of a literal, which decides on the spellings that it may use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Context {
    Default,
    Option,
    TextFormat,
}

/// Interprets all options of a linked file, and the defaults of its `fields`. It may use the extensions of the `visible` files.
pub(super) fn interpret(
    pool: &mut Pool,
    file: usize,
    fields: &[usize],
    visible: &HashSet<usize>,
) -> Result<UnknownOptions> {
    let (mut unknown, mut undeclared_name_bytes) = (UnknownOptions::new(), 0_usize);
    for id in pool.files[file].all_options.clone() {
        let options = &pool.options[id];
        let mut interpreter = Interpreter { pool, visible, at: options.at, unknown: &mut unknown };
        if !options.written.is_empty() || !options.encoded.is_empty() {
            let (values, undeclared) = interpreter.options(options)?;
            // A descriptor repeats an undeclared option's name for each item of a list, even where the printer omits the option.
            for option in &undeclared {
                let bytes = option.name_text().len().saturating_mul(option.value.items().len());
                undeclared_name_bytes = undeclared_name_bytes.saturating_add(bytes);
            }
            if undeclared_name_bytes > CLOSURE_BYTES_MAX {
                return Err(ErrorKind::TooLargeToPrint.into());
            }
            (pool.options[id].values, pool.options[id].written) = (values, undeclared);
        }
    }
    for &id in fields {
        let field = &pool.fields[id];
        if let Some(default) = &field.default {
            let (at, is_singular) = (pool.options[field.options].at, field.label != Label::Repeated);
            at.reject_if(!is_singular, &field.name, "is repeated, so it has no default")?;
            let interpreter = Interpreter { pool, visible, at, unknown: &mut unknown };
            pool.fields[id].default_value = Some(interpreter.scalar(field, default, Context::Default)?);
        }
    }
    Ok(unknown)
}

struct Interpreter<'a> {
    pool: &'a Pool,
    visible: &'a HashSet<usize>,
    at: Position,
    unknown: &'a mut UnknownOptions,
}

impl Interpreter<'_> {
    /// Returns the values of a declaration's options, and the options that no imported file declares.
    fn options(&mut self, options: &Options) -> Result<(MessageValue, Vec<Assignment>)> {
        let name = format!("google.protobuf.{:?}Options", options.target);
        let message = self.copies_of(&name).next().expect("the built-in options are loaded");
        let (mut values, mut undeclared) = (MessageValue::default(), Vec::new());
        self.decode(message, &options.encoded, &mut values, 0)?;
        for assignment in &options.written {
            self.at = assignment.at;
            match self.resolve_path(message, assignment, options)? {
                Some(path) => self.assign(&path, &assignment.value, &mut values)?,
                None => undeclared.push(assignment.clone()),
            }
        }
        Ok((values, undeclared))
    }

    /// Returns the imported and then the private copy of a message of `descriptor.proto`. An imported copy may be older.
    fn copies_of(&self, full_name: &str) -> impl Iterator<Item = usize> {
        let roots = [ROOT].into_iter().chain(self.pool.builtin_root);
        roots.filter_map(move |root| match self.pool.symbols.get(root, full_name) {
            Some((Definition::Message(id), _)) => Some(id),
            _ => None,
        })
    }

    fn field_numbered(&self, message: usize, number: i32) -> Option<usize> {
        let mut copies = [message].into_iter().chain(self.copies_of(&self.pool.messages[message].full_name));
        copies.find_map(|message| self.pool.messages[message].by_number.get(&number).copied())
    }

    /// Finds a field by its name. The text format names a group by its type.
    fn field_named(&self, message: usize, name: &str) -> Result<usize> {
        let pool = self.pool;
        let find = |message: usize, name: &str| match pool
            .symbols
            .get(pool.options[pool.messages[message].options].symbol, name)
        {
            Some((Definition::Field(id), _)) if pool.fields[id].extendee.is_none() => Some(id),
            _ => None,
        };
        let is_type = |id: &usize| matches!(pool.fields[*id].kind, Kind::Message(group) if pool.messages[group].name == name);
        let full_name = &pool.messages[message].full_name;
        find(message, name)
            .or_else(|| find(message, &name.to_ascii_lowercase()).filter(is_type))
            .or_else(|| self.copies_of(full_name).find_map(|copy| find(copy, name)))
            .ok_or_else(|| self.unknown_field(message, name))
    }

    fn unknown_field(&self, message: usize, name: &str) -> CompileError {
        let message = self.pool.messages[message].full_name.clone();
        self.at.error(ErrorKind::UnknownField { message, name: name.to_owned() })
    }

    fn wrong_value(&self, field: &Field) -> CompileError {
        self.at
            .error(ErrorKind::WrongValue { name: field.name.clone(), kind: self.pool.type_name(field.kind) })
    }

    /// Returns the id of the extension that `definition` stands for, if it extends `message`.
    fn extension_of(&self, message: usize, definition: Definition) -> Option<usize> {
        let id = match definition {
            Definition::Field(id) => id,
            // The text format names the extension of a message set by its type, which declares it.
            Definition::Message(id) => *self.pool.messages[id].members.extensions.first()?,
            _ => return None,
        };
        let (field, messages) = (&self.pool.fields[id], &self.pool.messages);
        (field.extendee.is_some() && messages[field.container].full_name == messages[message].full_name)
            .then_some(id)
    }

    /// Returns the fields that the parts of an option's name stand for, or `None` if no imported file declares one of its extensions.
    fn resolve_path(
        &self,
        mut message: usize,
        option: &Assignment,
        options: &Options,
    ) -> Result<Option<Vec<usize>>> {
        let (pool, mut path) = (self.pool, Vec::<usize>::new());
        for NamePart { name, is_extension } in &option.name {
            if let Some(outer) = path.last().map(|id| &pool.fields[*id]) {
                let (Kind::Message(id), Label::Optional | Label::Required) = (outer.kind, outer.label) else {
                    let rule = "is not a singular message, so an option can't set a part of it";
                    return Err(self.at.error(ErrorKind::Invalid { name: outer.name.clone(), rule }));
                };
                message = id;
            }
            if !is_extension {
                path.push(self.field_named(message, name)?);
                continue;
            }
            let visible_extension = |definition, file| match definition {
                Definition::Field(id)
                    if pool.fields[id].extendee.is_some() && self.visible.contains(&file) =>
                {
                    Some(definition)
                }
                _ => None,
            };
            let matching =
                |definition, file| self.extension_of(message, visible_extension(definition, file)?);
            let Some(id) = pool.symbols.resolve(options.symbol, name, matching) else {
                let is_misplaced = pool.symbols.resolve(options.symbol, name, visible_extension).is_some();
                return self
                    .at
                    .reject_if(is_misplaced, name, "is not an option of this kind of declaration")
                    .map(|()| None);
            };
            path.push(id);
        }
        Ok(Some(path))
    }

    fn assign(&self, path: &[usize], literal: &Literal, mut out: &mut MessageValue) -> Result {
        let (last, outer) = path.split_last().expect("an option has a name");
        for id in outer {
            out = self.nested(*id, out)?;
        }
        self.set(*last, literal, out, Context::Option)
    }

    /// Returns the values of a field in `out`. The caller must add one if there is none. This clears the other members of its oneof.
    fn values_of<'v>(&self, id: usize, out: &'v mut MessageValue) -> Result<&'v mut Vec<Value>> {
        let Field { number, oneof, name, .. } = &self.pool.fields[id];
        if let Some(other) =
            oneof.and_then(|oneof| out.oneofs.insert(oneof, *number)).filter(|other| other != number)
        {
            out.fields.remove(&other);
        }
        let (owner, values) = out.fields.entry(*number).or_insert((id, Vec::new()));
        self.at.reject_if(*owner != id, name, "has the same number as another option")?;
        Ok(values)
    }

    /// Returns the value of a singular message field, or a new item of a repeated one.
    fn nested<'v>(&self, id: usize, out: &'v mut MessageValue) -> Result<&'v mut MessageValue> {
        let values = self.values_of(id, out)?;
        if values.is_empty() || self.pool.fields[id].label == Label::Repeated {
            values.push(Value::Message(Box::default()));
        }
        match values.last_mut() {
            Some(Value::Message(message)) => Ok(message),
            _ => Err(self.wrong_value(&self.pool.fields[id])),
        }
    }

    fn put(&self, id: usize, value: Value, out: &mut MessageValue) -> Result {
        let values = self.values_of(id, out)?;
        if self.pool.fields[id].label != Label::Repeated {
            values.clear();
        }
        values.push(value);
        Ok(())
    }

    fn set(&self, id: usize, literal: &Literal, out: &mut MessageValue, context: Context) -> Result {
        let field = &self.pool.fields[id];
        if field.label != Label::Repeated {
            // Features are not resolved yet, so a zero counts only if the field must have presence.
            let has_presence =
                field.extendee.is_some() || self.pool.file_of(field.options).edition == Edition::Proto2;
            let counts = |value: &Value| has_presence || !value.is_zero();
            self.at.reject_if(out.values(field.number).iter().any(counts), &field.name, "is set twice")?;
            self.at.reject_if(matches!(literal, Literal::List(_)), &field.name, "is not repeated")?;
        }
        for item in literal.items() {
            match (field.kind, item) {
                (Kind::Message(message), Literal::Message(fields)) => {
                    self.set_all(message, fields, self.nested(id, out)?)?
                }
                _ => self.put(id, self.scalar(field, item, context)?, out)?,
            }
        }
        Ok(())
    }

    /// Sets the fields of a message in the text format.
    fn set_all(&self, message: usize, fields: &[(NamePart, Literal)], out: &mut MessageValue) -> Result {
        let (pool, declared) = (self.pool, &self.pool.messages[message]);
        for (NamePart { name, is_extension }, literal) in fields {
            if let Some((_, type_name)) = name.rsplit_once('/') {
                let (
                    Some((Definition::Message(content), _)),
                    Literal::Message(fields),
                    "google.protobuf.Any",
                ) = (pool.symbols.get(ROOT, type_name), literal, declared.full_name.as_str())
                else {
                    return Err(self.unknown_field(message, name));
                };
                let mut packed = MessageValue::default();
                self.set_all(content, fields, &mut packed)?;
                self.put(
                    self.field_named(message, "type_url")?,
                    Value::Bytes(name.clone().into_bytes()),
                    out,
                )?;
                self.put(self.field_named(message, "value")?, Value::Packed(Box::new(packed)), out)?;
                continue;
            }
            let id = if *is_extension {
                let find = |scope| {
                    pool.symbols.resolve(scope, name, |definition, _| self.extension_of(message, definition))
                };
                let found = find(ROOT).or_else(|| find(pool.options[declared.options].symbol));
                found.ok_or_else(|| self.unknown_field(message, name))?
            } else if declared.reserved_names.contains(name) {
                // The text format skips reserved names, so that options survive the removal of a field.
                continue;
            } else {
                self.field_named(message, name)?
            };
            self.set(id, literal, out, Context::TextFormat)?;
        }
        Ok(())
    }

    fn scalar(&self, field: &Field, literal: &Literal, context: Context) -> Result<Value> {
        let is_text_format = context == Context::TextFormat;
        let integer = match literal {
            Literal::Integer { is_negative, magnitude } => {
                Some(if *is_negative { -1 } else { 1 } * i128::from(*magnitude))
            }
            _ => None,
        };
        let in_range = |scalar: Scalar| {
            let integer = if context == Context::Default { integer? } else { as_unsigned(scalar, integer?) };
            scalar.check_range(integer).is_ok().then_some(Value::Integer(integer))
        };
        let value = match (field.kind, literal) {
            (Kind::Scalar(Scalar::String | Scalar::Bytes), Literal::Bytes(bytes)) => {
                Some(Value::Bytes(bytes.clone()))
            }
            // Confluent's Java client prints this default without its quotes.
            (Kind::Scalar(Scalar::Bytes), Literal::Identifier(name)) if context == Context::Default => {
                Some(Value::Bytes(name.clone().into_bytes()))
            }
            (Kind::Scalar(Scalar::Float), _) => {
                float(literal, context).map(|float| Value::Float(float as f32))
            }
            (Kind::Scalar(Scalar::Double), _) => float(literal, context).map(Value::Double),
            (Kind::Scalar(Scalar::Bool), Literal::Identifier(name)) => {
                match (name.as_str(), is_text_format) {
                    ("true", _) | ("True" | "t", true) => Some(Value::Integer(1)),
                    ("false", _) | ("False" | "f", true) => Some(Value::Integer(0)),
                    _ => None,
                }
            }
            (Kind::Enum(id), Literal::Identifier(name)) => {
                match self.pool.symbols.get(self.pool.enums[id].scope, name) {
                    Some((Definition::EnumValue { enum_id, number }, _)) if enum_id == id => {
                        Some(Value::Integer(number.into()))
                    }
                    _ => None,
                }
            }
            (Kind::Scalar(Scalar::Bool) | Kind::Enum(_), _) if !is_text_format => None,
            (kind, _) => scalar_of(kind).and_then(in_range),
        };
        value.ok_or_else(|| self.wrong_value(field))
    }

    /// Merges the encoded fields of a message that is nested in `depth` others into `out`.
    fn decode(&mut self, message: usize, bytes: &[u8], out: &mut MessageValue, depth: usize) -> Result {
        if depth >= DEPTH_MAX {
            return Err(ErrorKind::OptionTooDeep.into());
        }
        let (pool, mut reader) = (self.pool, FieldReader(bytes));
        while !reader.0.is_empty() {
            let (number, raw) = reader.field()?;
            let is_usable = |id: &usize| {
                let field = &pool.fields[*id];
                depth > 0
                    || field.extendee.is_none()
                    || self.visible.contains(&pool.options[field.options].file)
            };
            let Some(id) = self.field_numbered(message, number.cast_signed()).filter(is_usable) else {
                if self.unknown.len() < UNKNOWN_OPTIONS_MAX {
                    self.unknown.insert((pool.messages[message].full_name.clone(), number));
                }
                continue;
            };
            let field = &pool.fields[id];
            match (field.kind, scalar_of(field.kind)) {
                (Kind::Message(nested), _) if !raw.wire.is_number() => {
                    self.decode(nested, raw.bytes, self.nested(id, out)?, depth + 1)?;
                }
                (_, Some(scalar)) if raw.wire == scalar.wire() => {
                    self.put(id, decode_scalar(scalar, raw)?, out)?
                }
                (_, Some(scalar)) if raw.wire == WireType::Delimited && pool.is_packable(field) => {
                    let mut packed = FieldReader(raw.bytes);
                    while !packed.0.is_empty() {
                        self.put(id, decode_scalar(scalar, packed.value(number, scalar.wire())?)?, out)?;
                    }
                }
                _ => return Err(self.wrong_value(field)),
            }
        }
        Ok(())
    }
}

/// Reads a negative value of an unsigned type as its two's complement, because Confluent's Java client prints options with signed types.
fn as_unsigned(scalar: Scalar, integer: i128) -> i128 {
    match scalar {
        Scalar::Uint32 | Scalar::Fixed32 => {
            i32::try_from(integer).map_or(integer, |signed| signed.cast_unsigned().into())
        }
        Scalar::Uint64 | Scalar::Fixed64 => {
            i64::try_from(integer).map_or(integer, |signed| signed.cast_unsigned().into())
        }
        _ => integer,
    }
}

fn decode_scalar(scalar: Scalar, raw: WireValue) -> Result<Value> {
    Ok(match scalar.read(raw)? {
        ScalarValue::Integer(integer) => Value::Integer(integer),
        ScalarValue::Float(float) => Value::Float(float),
        ScalarValue::Double(double) => Value::Double(double),
        ScalarValue::Bytes(bytes) => Value::Bytes(bytes.to_vec()),
    })
}

fn float(literal: &Literal, context: Context) -> Option<f64> {
    match literal {
        Literal::Float(float) => Some(*float),
        // `protoc` reads an option's `-0` as an integer, which has no sign.
        Literal::Integer { magnitude: 0, .. } if context == Context::Option => Some(0.0),
        Literal::Integer { is_negative, magnitude } => {
            Some(if *is_negative { -1.0 } else { 1.0 } * *magnitude as f64)
        }
        Literal::Identifier(name)
            if context == Context::TextFormat || matches!(name.trim_start_matches('-'), "inf" | "nan") =>
        {
            name.parse().ok()
        }
        _ => None,
    }
}
