//! Options and defaults as .proto text. Options come in the order of their numbers, and the entries of a map in the order of their text.

use prost_reflect::{DynamicMessage, Kind, Value};

/// Each option as `name = value`, for a declaration in `package`.
///
/// # Errors
/// The number of an option that no imported file declares.
pub(super) fn assignments(options: &DynamicMessage, package: &str) -> Result<Vec<String>, u32> {
    let mut assignments = Vec::new();
    for Set { name, is_extension, kind, value } in set_fields(options)? {
        let is_hidden = package.split('.').skip(1).any(|part| name.split('.').next() == Some(part));
        let name = if is_extension { format!("({}{name})", if is_hidden { "." } else { "" }) } else { name };
        for item in items(value, &kind)? {
            // Outside braces, the parser knows infinity only as a number that is too large.
            let is_float = matches!(kind, Kind::Float | Kind::Double);
            assignments
                .push(format!("{name} = {}", if is_float { item.replace("inf", "1e999") } else { item }));
        }
    }
    Ok(assignments)
}

/// A field that has a value.
struct Set<'a> {
    name: String,
    is_extension: bool,
    kind: Kind,
    value: &'a Value,
}

fn set_fields(message: &DynamicMessage) -> Result<Vec<Set<'_>>, u32> {
    if let Some(unknown) = message.unknown_fields().next() {
        return Err(unknown.number());
    }
    let fields = message.fields().map(|(field, value)| {
        let kind = field.kind();
        let name = kind.as_message().filter(|_| field.is_group()).map_or(field.name(), |group| group.name());
        Set { name: name.to_owned(), is_extension: false, kind, value }
    });
    let extensions = message.extensions().map(|(field, value)| Set {
        name: field.full_name().to_owned(),
        is_extension: true,
        kind: field.kind(),
        value,
    });
    Ok(fields.chain(extensions).collect())
}

/// The literal of a value, or one for each item of a list or map.
pub(super) fn items(value: &Value, kind: &Kind) -> Result<Vec<String>, u32> {
    let literal = match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => format!("{value:?}").to_lowercase(),
        Value::F64(value) => format!("{value:?}").to_lowercase(),
        Value::String(text) => quoted(text),
        Value::Bytes(bytes) => format!("\"{}\"", bytes.iter().copied().map(escaped).collect::<String>()),
        Value::EnumNumber(number) => {
            let declared = kind.as_enum().map_or(&[][..], |declared| &declared.enum_descriptor_proto().value);
            let first = declared.iter().find(|value| value.number() == *number);
            first.map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        Value::Message(message) => aggregate(message)?,
        Value::List(list) => {
            return Ok(list.iter().map(|item| items(item, kind)).collect::<Result<Vec<_>, _>>()?.concat());
        }
        Value::Map(map) => {
            let value_kind =
                kind.as_message().map_or_else(|| kind.clone(), |entry| entry.map_entry_value_field().kind());
            let mut entries = Vec::new();
            for (key, value) in map {
                let (key, value) =
                    (items(&key.clone().into(), kind)?.concat(), items(value, &value_kind)?.concat());
                entries.push(format!("{{ key: {key}, value: {value} }}"));
            }
            entries.sort();
            return Ok(entries);
        }
    };
    Ok(vec![literal])
}

fn aggregate(message: &DynamicMessage) -> Result<String, u32> {
    let mut fields = Vec::new();
    for Set { name, is_extension, kind, value } in set_fields(message)? {
        let name = if is_extension { format!("[{name}]") } else { name };
        let items = items(value, &kind)?.join(", ");
        let is_list = matches!(value, Value::List(_) | Value::Map(_));
        fields.push(if is_list { format!("{name}: [{items}]") } else { format!("{name}: {items}") });
    }
    Ok(if fields.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", fields.join(", ")) })
}

/// A string literal.
pub(super) fn quoted(text: &str) -> String {
    let escape = |letter: char| if letter.is_ascii() { escaped(letter as u8) } else { letter.to_string() };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

fn escaped(byte: u8) -> String {
    match byte {
        b'"' | b'\\' => format!("\\{}", char::from(byte)),
        b'\n' => "\\n".to_owned(),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    }
}
