//! A record from JSON. What `decode` writes always has its own meaning; other forms of a union's value count only if they have just one.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{
    check::deeper,
    decimal::Decimal,
    logical::{self, expected},
    time,
    tree::{Dialect, Json},
    types::{Kind, Logical, Record, Table, Type, TypeId},
    wire::{Cursor, put_bytes, put_count, put_long},
};
use crate::{Mismatch, limits::JSON_BYTES_MAX};

/// The steps that a record may take, beyond those for each of its bytes. Trying the branches of nested unions, and defaults that are made
/// of other defaults, take more steps than the input has bytes.
const STEPS_MAX: usize = 1 << 20;
const STEPS_PER_BYTE: usize = 64;

pub(super) fn encode(table: &Table, json: &str) -> Result<Vec<u8>, Mismatch> {
    if json.len() > JSON_BYTES_MAX {
        return Err(Mismatch::new(format!("the record has more than {JSON_BYTES_MAX} bytes as JSON")));
    }
    let value = Json::parse(json, Dialect::Strict).map_err(|error| Mismatch::new(error.to_string()))?;
    let mut encoder = Encoder { table, out: Vec::new(), steps_left: STEPS_MAX + json.len() * STEPS_PER_BYTE };
    encoder.value(table.root, &value, Form::Input, 0)?;
    if table.is_raw() { Ok(Cursor(&encoder.out).bytes()?.to_vec()) } else { Ok(encoder.out) }
}

/// A field's default, and the steps that it took.
pub(super) fn default(table: &Table, id: TypeId, default: &Json) -> Result<(Vec<u8>, usize), Mismatch> {
    let mut encoder = Encoder { table, out: Vec::new(), steps_left: STEPS_MAX };
    encoder.value(id, default, Form::Default, 0).map_err(in_default)?;
    Ok((encoder.out, STEPS_MAX - encoder.steps_left))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Input,
    /// As in a schema: without logical types, with a character for each byte, and a union's value is of the first branch that fits.
    Default,
}

struct Encoder<'a> {
    table: &'a Table,
    out: Vec<u8>,
    steps_left: usize,
}

impl Encoder<'_> {
    fn spend(&mut self, steps: usize) -> Result<(), Mismatch> {
        self.steps_left = self.steps_left.saturating_sub(steps);
        if self.steps_left == 0 {
            return Err(Mismatch::new(
                "it takes too many steps to choose the branches of unions and to fill in defaults",
            ));
        }
        if self.out.len() > JSON_BYTES_MAX {
            return Err(too_large());
        }
        Ok(())
    }

    fn value(&mut self, id: TypeId, json: &Json, form: Form, depth: usize) -> Result<(), Mismatch> {
        self.spend(if let Json::String(text) | Json::Number(text) = json { 1 + text.len() / 16 } else { 1 })?;
        let of = &self.table[id];
        match (&of.kind, json) {
            (Kind::Union(branches), _) => return self.union(branches, json, form, depth),
            (Kind::Record(record), Json::Object(members)) => {
                return self.record(record, members, form, deeper(depth)?);
            }
            (Kind::Array(of), Json::Array(items)) => {
                let depth = deeper(depth)?;
                put_count(&mut self.out, items.len());
                for (index, item) in items.iter().enumerate() {
                    self.value(*of, item, form, depth).map_err(|why| why.in_item(index))?;
                }
                self.out.extend((!items.is_empty()).then_some(0));
            }
            (Kind::Map(of), Json::Object(members)) => {
                let depth = deeper(depth)?;
                put_count(&mut self.out, members.len());
                for (key, value) in members {
                    self.spend(key.len() / 16)?;
                    put_bytes(&mut self.out, key.as_bytes());
                    self.value(*of, value, form, depth).map_err(|why| why.in_field(key))?;
                }
                self.out.extend((!members.is_empty()).then_some(0));
            }
            _ => scalar(&mut self.out, of, json, form)?,
        }
        Ok(())
    }

    fn record(
        &mut self,
        record: &Record,
        members: &[(String, Json)],
        form: Form,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.spend(members.len() + record.fields.len() / 16)?;
        let values = record.arrange(members);
        if form == Form::Input
            && values.iter().flatten().count() < members.len()
            && let Some((name, _)) =
                members.iter().find(|(name, _)| record.field_names.position(name).is_none())
        {
            return Err(
                Mismatch::new(format!("the record {} has no such field", record.name.full)).in_field(name)
            );
        }
        for ((name, field), value) in record.named_fields().zip(values) {
            let done = match (value, &field.default) {
                (Some(value), _) => self.value(field.of, value, form, depth),
                // Only the outermost default is named in an error.
                (None, Some(default)) if form == Form::Default => self.value(field.of, default, form, depth),
                (None, Some(default)) => {
                    self.value(field.of, default, Form::Default, depth).map_err(in_default)
                }
                (None, None) => Err(Mismatch::new("it is missing, and has no default")),
            };
            done.map_err(|why| why.in_field(name))?;
        }
        Ok(())
    }

    /// Writes a value as one branch, or leaves the output as it was.
    fn branch(
        &mut self,
        (index, id): (usize, TypeId),
        json: &Json,
        form: Form,
        depth: usize,
    ) -> Result<(), Mismatch> {
        let start = self.out.len();
        put_count(&mut self.out, index);
        self.value(id, json, form, depth).inspect_err(|_| self.out.truncate(start))
    }

    fn union(&mut self, branches: &[TypeId], json: &Json, form: Form, depth: usize) -> Result<(), Mismatch> {
        self.spend(branches.len() / 16)?;
        let table = self.table;
        let is_null = matches!(json, Json::Null);
        let mut candidates =
            branches.iter().copied().enumerate().filter(|(_, id)| table[*id].is_null() == is_null);
        let tagged = match json.members() {
            [(label, inner)] if form == Form::Input => {
                candidates.clone().find(|(_, id)| table[*id].label() == label).map(|branch| (branch, inner))
            }
            _ => None,
        };
        if is_null || !table.is_tagged(branches) {
            let branch = candidates.next().ok_or_else(|| no_branch(table, branches, json))?;
            return match (self.branch(branch, json, form, depth), tagged) {
                (Err(_), Some((branch, inner))) => self.branch(branch, inner, form, depth),
                (done, _) => done,
            };
        }
        let depth = deeper(depth)?;
        match tagged.map(|(branch, inner)| self.branch(branch, inner, form, depth)) {
            Some(Ok(())) => Ok(()),
            Some(Err(why)) => self.plain(branches, json, form, depth).map_err(|_| why),
            None => self.plain(branches, json, form, depth),
        }
    }

    /// Writes a value that does not name its branch.
    fn plain(&mut self, branches: &[TypeId], json: &Json, form: Form, depth: usize) -> Result<(), Mismatch> {
        let (table, mut chosen) = (self.table, None);
        for (index, &id) in branches.iter().enumerate() {
            if self.branch((index, id), json, form, depth).is_err() {
                self.spend(1)?;
            } else if form == Form::Default {
                return Ok(());
            } else if let Some(first) = chosen.replace(table[id].label()) {
                let second = table[id].label();
                return Err(Mismatch::new(format!(
                    "the value fits both {first} and {second}: name the branch, as in {{\"{first}\": …}}"
                )));
            }
        }
        chosen.map(drop).ok_or_else(|| no_branch(table, branches, json))
    }
}

fn scalar(out: &mut Vec<u8>, of: &Type, json: &Json, form: Form) -> Result<(), Mismatch> {
    let logical = of.logical.filter(|_| form == Form::Input);
    match (&of.kind, json) {
        (Kind::Null, Json::Null) => {}
        (Kind::Boolean, Json::Bool(value)) => out.push((*value).into()),
        (Kind::Int | Kind::Long, _) => put_long(out, integer(of, logical, json)?),
        (Kind::Float, _) => out.extend(float::<f32>(of, json, form)?.to_le_bytes()),
        (Kind::Double, _) => out.extend(float::<f64>(of, json, form)?.to_le_bytes()),
        (Kind::Bytes | Kind::String, _) => put_bytes(out, &bytes(of, logical, json, form)?),
        (Kind::Fixed(_, size), _) if *size > JSON_BYTES_MAX => return Err(too_large()),
        (Kind::Fixed(_, size), _) => match bytes(of, logical, json, form)? {
            bytes if bytes.len() == *size => out.extend(bytes),
            bytes => return Err(Mismatch::new(format!("{of} has {size} bytes, not {}", bytes.len()))),
        },
        (Kind::Enum(known), Json::String(symbol)) => {
            put_count(
                out,
                known.symbols.position(symbol).ok_or_else(|| expected(format!("a symbol of {of}"), json))?,
            );
        }
        _ => return Err(expected(of, json)),
    }
    Ok(())
}

fn integer(of: &Type, logical: Option<Logical>, json: &Json) -> Result<i64, Mismatch> {
    let number = match (json, logical) {
        (Json::Number(digits), _) => digits
            .parse()
            .ok()
            .or_else(|| Decimal::parse(digits).ok()?.rescaled(0).ok()?.to_string().parse().ok()),
        (Json::String(text), Some(logical)) => Some(logical::number_from_text(text, logical)?),
        _ => None,
    };
    let number = number
        .filter(|number| of.kind == Kind::Long || i32::try_from(*number).is_ok())
        .ok_or_else(|| expected(of, json))?;
    if let Some(Logical::Time(unit)) = logical {
        time::check_time(number, unit)?;
    }
    Ok(number)
}

/// A fraction becomes the nearest value. An integer must stay the same, and nothing may become zero or infinite.
fn float<F>(of: &Type, json: &Json, form: Form) -> Result<F, Mismatch>
where
    F: std::str::FromStr + std::fmt::Display + Into<f64> + Copy,
{
    let text = match json {
        Json::Number(digits) => digits,
        Json::String(text)
            if form == Form::Default || matches!(&**text, "NaN" | "Infinity" | "-Infinity") =>
        {
            text
        }
        _ => return Err(expected(of, json)),
    };
    let number: F = text.parse().map_err(|_| expected(of, json))?;
    let wide: f64 = number.into();
    let is_kept = match text.split(['e', 'E']).next() {
        _ if form == Form::Default || json.as_str().is_some() => true,
        Some(mantissa) if wide == 0.0 => mantissa.trim_matches(['-', '0', '.']).is_empty(),
        _ if text.contains(['.', 'e', 'E']) => wide.is_finite(),
        _ => number.to_string() == *text || format!("{wide:.0}") == *text,
    };
    if is_kept { Ok(number) } else { Err(Mismatch::new(format!("a {of} can't hold {text:.50}"))) }
}

fn bytes(of: &Type, logical: Option<Logical>, json: &Json, form: Form) -> Result<Vec<u8>, Mismatch> {
    match (logical, json, form) {
        (Some(logical), ..) => logical::bytes_from_json(json, &of.kind, logical),
        (_, Json::String(text), _) if of.kind == Kind::String => Ok(text.as_bytes().to_vec()),
        (_, Json::String(text), Form::Input) => {
            STANDARD.decode(text).map_err(|_| expected("bytes in Base64", json))
        }
        (_, Json::String(text), Form::Default) => text
            .chars()
            .map(u8::try_from)
            .collect::<Result<_, _>>()
            .map_err(|_| expected("characters up to U+00FF", json)),
        _ => Err(expected(of, json)),
    }
}

fn no_branch(table: &Table, branches: &[TypeId], json: &Json) -> Mismatch {
    let labels: Vec<_> = branches.iter().take(10).map(|id| table[*id].label()).collect();
    let more = if branches.len() > labels.len() { ", …" } else { "" };
    Mismatch::new(format!("{} fits no branch of the union [{}{more}]", json.brief(), labels.join(", ")))
}

fn in_default(mismatch: Mismatch) -> Mismatch {
    Mismatch { why: format!("the schema's default is unusable: {}", mismatch.why), ..mismatch }
}

fn too_large() -> Mismatch {
    Mismatch::new(format!("the record would have more than {JSON_BYTES_MAX} bytes"))
}
