//! Decides which records of a table of upserts have the same key.
//!
//! A key with a schema is its fields' values, so it survives a new schema id, a wider type and a renamed field. They are read from the row's
//! own columns, so a stored row needs no registry. A JSON object is its members, which gives the same hash for integers and strings.

use std::io::Write as _;

use klamm_debezium::{RawObject, split_schema_and_payload};
use klamm_schema::{FramedPayload, Side};
use serde_json::{Value, value::RawValue};
use twox_hash::XxHash3_128;

use crate::{
    columns::{Cell, Columns, signed_number},
    decoder::Decoder,
    layout::{Layout, Levels},
    mapping::{Binding, Incompatible, Mapping, OnIncompatible},
    rows::RowIndex,
    schema::{Field, Primitive},
    system_columns::KEY,
    warning::Warning,
};

/// The number of forms of keys that a table remembers.
const KEY_FORMS_MAX: usize = 100;
/// Deeper values of a key are compared as they are written.
const JSON_DEPTH_MAX: usize = 16;
const TEXT_TAG: u8 = b's';
const NUMBER_TAG: u8 = b'n';

/// How a table compares its keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeySettings {
    /// The seed of the hashes.
    pub seed: u64,
    /// True if the keys can have several types, whose fields may be equal by chance. Then their bytes are compared.
    pub has_several_types: bool,
}

/// The identity of a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RowKey {
    /// It is equal for equal keys.
    pub hash: u128,
    /// True if the hash is of the decoded fields. Before the key had a schema, it was [`KeyHasher::of_bytes`].
    pub is_decoded: bool,
}

/// Computes the [`RowKey`]s of rows with one layout.
#[derive(Clone)]
pub struct KeyHasher {
    seed: u64,
    /// The key's leaves, each after its path of first names, and sorted by that.
    leaves: Vec<(String, usize)>,
    is_protobuf: bool,
    /// True if some field has another name or value in its column than in JSON without a schema.
    pub(crate) has_converted_fields: bool,
}

impl KeyHasher {
    /// Creates a hasher for a layout that has at least the columns of [`Mapping::key_layout`].
    pub fn new(mapping: &Mapping, layout: &Layout, settings: KeySettings) -> Self {
        let mut hasher =
            Self { seed: settings.seed, leaves: Vec::new(), is_protobuf: false, has_converted_fields: false };
        for field in mapping.columns_of(Side::Key).filter(|_| !settings.has_several_types) {
            hasher.add_leaves(field, String::new(), mapping, layout);
        }
        hasher.leaves.sort();
        hasher.has_converted_fields |= hasher.leaves.iter().any(|(_, leaf)| {
            use Primitive::{Boolean, Int, Long, String};
            !matches!(layout.leaves[*leaf].primitive, Boolean | Int | Long | String)
        });
        hasher
    }

    fn add_leaves(&mut self, field: &Field, path: String, mapping: &Mapping, layout: &Layout) {
        if let Some(origin) = mapping.origins.by_id.get(&field.id) {
            self.is_protobuf |= origin.number.is_some();
            self.has_converted_fields |= origin.meaning.as_ref().is_some_and(|meaning| !meaning.is_empty())
                || !path.is_empty() && (!field.kind.children().is_empty() || origin.names.len() > 1);
            self.leaves.extend(origin.nanos.map(|id| (format!("{path}\0"), layout.fields[&id].leaves.start)));
        }
        if field.kind.children().is_empty() {
            return self.leaves.push((path, layout.fields[&field.id].leaves.start));
        }
        let is_nanos = |id| mapping.origins.by_id.values().any(|origin| origin.nanos == Some(id));
        for child in field.kind.children().iter().filter(|child| !is_nanos(child.id)) {
            let name =
                mapping.origins.by_id.get(&child.id).map_or(&*child.name, |origin| origin.first_name());
            self.add_leaves(child, format!("{path}.{name}"), mapping, layout);
        }
    }

    pub(crate) fn compares_fields(&self) -> bool {
        !self.leaves.is_empty()
    }

    /// Returns the hash of a key that has no schema.
    pub fn of_bytes(&self, key: &[u8]) -> u128 {
        match json_parts(key) {
            Some(parts) => {
                let mut encoded = Vec::with_capacity(2 * key.len());
                parts
                    .iter()
                    .for_each(|(path, tag, text)| put_part(&mut encoded, path, *tag, text.as_bytes()));
                XxHash3_128::oneshot_with_seed(!self.seed, &encoded)
            }
            None => XxHash3_128::oneshot_with_seed(self.seed, key),
        }
    }

    /// Returns the key of the row that is being written.
    pub(crate) fn of_open_row(&self, columns: &Columns, key: &[u8]) -> RowKey {
        self.of_cells(columns, key, |leaf| columns.open_row(leaf))
    }

    /// Iterates over the keys of all rows.
    pub fn of_rows<'a>(&'a self, columns: &'a Columns) -> impl Iterator<Item = RowKey> + 'a {
        let rows = RowIndex::of_leaves(columns, self.leaves.iter().map(|(_, leaf)| *leaf));
        columns
            .byte_values(KEY)
            .enumerate()
            .map(move |(row, key)| self.of_cells(columns, key, |leaf| rows.cells(leaf, row)))
    }

    fn of_cells<'a, I>(&self, columns: &Columns, key: &[u8], cells: impl Fn(usize) -> I) -> RowKey
    where
        I: Iterator<Item = (Levels, Option<Cell<'a>>)>,
    {
        let (mut encoded, mut digits) = (Vec::new(), Vec::new());
        for (path, index) in &self.leaves {
            let leaf = columns.layout.leaves[*index];
            for (levels, cell) in cells(*index) {
                if leaf.max.repetition > 0 && levels.definition > 1 {
                    put_part(&mut encoded, path, 0, &[levels.definition as u8, levels.repetition as u8]);
                }
                digits.clear();
                let written = match (cell, leaf.primitive) {
                    (None, _) => continue,
                    (Some(Cell::Word(0)), _) if path.ends_with('\0') => continue,
                    (Some(Cell::Bytes(bytes)), Primitive::Decimal { .. }) => {
                        write!(digits, "{}", signed_number(bytes))
                    }
                    (Some(Cell::Bytes(bytes)), _) => {
                        put_part(&mut encoded, path, TEXT_TAG, bytes);
                        continue;
                    }
                    (Some(Cell::Word(word)), Primitive::Boolean) => write!(digits, "{}", word != 0),
                    (Some(Cell::Word(word)), Primitive::Float | Primitive::Double) => {
                        write!(digits, "{}", f64::from_bits(word.cast_unsigned()))
                    }
                    (Some(Cell::Word(word)), _) => write!(digits, "{word}"),
                };
                written.expect("memory takes the digits");
                put_part(&mut encoded, path, NUMBER_TAG, &digits);
            }
        }
        if encoded.is_empty() {
            return RowKey { hash: self.of_bytes(key), is_decoded: false };
        }
        if self.is_protobuf {
            encoded.extend(message_indexes(key));
        }
        RowKey { hash: XxHash3_128::oneshot_with_seed(!self.seed, &encoded), is_decoded: true }
    }
}

fn put_part(out: &mut Vec<u8>, path: &str, tag: u8, value: &[u8]) {
    out.push(tag);
    for bytes in [path.as_bytes(), value] {
        out.extend((bytes.len() as u32).to_le_bytes());
        out.extend_from_slice(bytes);
    }
}

/// Returns the bytes that select a Protobuf key's message, unless that is the first one.
fn message_indexes(key: &[u8]) -> Vec<u8> {
    let body = FramedPayload::parse(key, None).map(|framed| framed.body()).unwrap_or_default();
    match &*body {
        [] | [0, ..] | [2, 0, ..] => Vec::new(),
        // The count is a zigzag varint, and so is each index.
        [count, rest @ ..] => {
            let ends = rest.iter().enumerate().filter(|(_, byte)| **byte < 0x80);
            rest[..ends.take(usize::from(count / 2)).last().map_or(0, |(end, _)| end + 1)].to_vec()
        }
    }
}

/// The path, the tag and the text of a member.
type JsonPart = (String, u8, String);

/// Returns each member of a JSON object that is not null, in the order of their names.
fn json_parts(key: &[u8]) -> Option<Vec<JsonPart>> {
    json_members(key).map(|(parts, _)| parts).filter(|parts| !parts.is_empty())
}

/// The same, and whether a member is null.
fn json_members(key: &[u8]) -> Option<(Vec<JsonPart>, bool)> {
    let part = |path: String, json: &str| match serde_json::from_str(json) {
        Ok(text) => Some((path, TEXT_TAG, text)),
        Err(_) => (json != "null").then(|| (path, NUMBER_TAG, canonical(json, 0))),
    };
    let mut object: RawObject<'_> =
        key.trim_ascii_start().starts_with(b"{").then(|| serde_json::from_slice(key).ok())??;
    if let Some((_, payload)) =
        split_schema_and_payload(&object).filter(|(schema, _)| schema.contains("\"optional\""))
    {
        match serde_json::from_str(payload) {
            Ok(members) => object = members,
            Err(_) => return Some((vec![part(String::new(), payload)?], false)),
        }
    }
    let parts: Vec<_> =
        object.iter().filter_map(|(name, json)| part(format!(".{name}"), json.get())).collect();
    let has_null = parts.len() < object.len();
    Some((parts, has_null))
}

/// Returns a value without white space, and with its objects' members in order. Those that are null are left out.
fn canonical(json: &str, depth: usize) -> String {
    let join = |parts: Vec<String>| parts.join(",");
    let nested = match json.as_bytes() {
        _ if depth > JSON_DEPTH_MAX => None,
        [b'"', ..] => serde_json::from_str::<Value>(json).ok().map(|text| text.to_string()),
        [b'[', ..] => serde_json::from_str::<Vec<&RawValue>>(json).ok().map(|items| {
            format!("[{}]", join(items.iter().map(|item| canonical(item.get(), depth + 1)).collect()))
        }),
        [b'{', ..] => serde_json::from_str::<RawObject<'_>>(json).ok().map(|object| {
            let members = object.iter().filter(|(_, value)| value.get() != "null");
            let members =
                members.map(|(name, value)| format!("{name:?}:{}", canonical(value.get(), depth + 1)));
            format!("{{{}}}", join(members.collect()))
        }),
        _ => None,
    };
    nested.unwrap_or_else(|| json.to_owned())
}

/// Checks that a newly bound key can equal the earlier ones, and records its form in `after`.
pub(crate) fn check_form(
    before: &Mapping,
    after: &mut Mapping,
    decoder: &Decoder,
    bindings: &[Option<Binding>],
    settings: &KeySettings,
    policy: OnIncompatible,
) -> Result<Option<Warning>, Incompatible> {
    fn add_ids(bindings: &[Option<Binding>], ids: &mut Vec<i32>) {
        for binding in bindings.iter().flatten() {
            ids.push(binding.id);
            add_ids(&binding.children, ids);
        }
    }
    if settings.has_several_types {
        let family = format!("{:.200} in ", decoder.type_name.as_deref().unwrap_or_default());
        return judge_form(after.note_key_form(&family, &decoder.name.to_string()), policy);
    }
    let mut ids = Vec::new();
    add_ids(bindings, &mut ids);
    ids.sort_unstable();
    let has_new_columns = before.has_decoded(Side::Key) && ids.iter().any(|id| *id > before.last_id);
    judge_form(after.note_key_form("columns ", &format!("{ids:?}")) || has_new_columns, policy)
}

/// Only `add-column` accepts keys that can't equal the earlier ones.
pub(crate) fn judge_form(has_changed: bool, policy: OnIncompatible) -> Result<Option<Warning>, Incompatible> {
    match has_changed {
        true if policy != OnIncompatible::AddColumn => Err(Incompatible::KeyFields),
        has_changed => Ok(has_changed.then_some(Warning::KeyForm)),
    }
}

impl Mapping {
    /// Checks the form of a change event's key that has no schema, and records it unless it is refused.
    pub(crate) fn check_json_key(
        &mut self,
        key: &[u8],
        policy: OnIncompatible,
    ) -> Result<Option<Warning>, Incompatible> {
        let (parts, has_null) = json_members(key).unwrap_or_default();
        // A null shows no type.
        if has_null {
            return Ok(None);
        }
        let form: String = parts
            .iter()
            .flat_map(|(path, tag, _)| path.chars().take(50).chain([':', char::from(*tag)]))
            .take(500)
            .collect();
        judge_form(self.note_key_form("members ", &form), policy)
            .inspect_err(|_| _ = self.origins.key_forms.remove(&format!("members {form}")))
    }

    /// Returns true if the form is new, and its family has another one.
    fn note_key_form(&mut self, family: &str, form: &str) -> bool {
        let (forms, form) = (&mut self.origins.key_forms, format!("{family}{form}"));
        let has_changed = !forms.contains(&form) && forms.iter().any(|known| known.starts_with(family));
        if forms.len() < KEY_FORMS_MAX {
            forms.insert(form);
        }
        has_changed
    }
}
