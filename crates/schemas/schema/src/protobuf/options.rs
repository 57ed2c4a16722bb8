//! Prints options and default values as .proto text. Options are ordered by field number, and map entries by their text.

use prost_reflect::{DynamicMessage, Kind, Value};

/// Formats each option as `name = value`, for a declaration in `package`.
///
/// # Errors
/// The field number of an option that no imported file declares.
pub(super) fn format_assignments(options: &DynamicMessage, package: &str) -> Result<Vec<String>, u32> {
    let mut assignments = Vec::new();
    for PresentField { name, is_extension, kind, value } in present_fields(options)? {
        let is_shadowed = package.split('.').skip(1).any(|part| name.split('.').next() == Some(part));
        let name =
            if is_extension { format!("({}{name})", if is_shadowed { "." } else { "" }) } else { name };
        for item in literals(value, &kind)? {
            // Outside braces the parser does not accept `inf`, so write infinity as a number that overflows.
            let is_float = matches!(kind, Kind::Float | Kind::Double);
            assignments
                .push(format!("{name} = {}", if is_float { item.replace("inf", "1e999") } else { item }));
        }
    }
    Ok(assignments)
}

/// A field or extension that is set in an options message.
struct PresentField<'a> {
    name: String,
    is_extension: bool,
    kind: Kind,
    value: &'a Value,
}

fn present_fields(message: &DynamicMessage) -> Result<Vec<PresentField<'_>>, u32> {
    if let Some(unknown) = message.unknown_fields().next() {
        return Err(unknown.number());
    }
    let fields = message.fields().map(|(field, value)| {
        let kind = field.kind();
        let name = kind.as_message().filter(|_| field.is_group()).map_or(field.name(), |group| group.name());
        PresentField { name: name.to_owned(), is_extension: false, kind, value }
    });
    let extensions = message.extensions().map(|(field, value)| PresentField {
        name: field.full_name().to_owned(),
        is_extension: true,
        kind: field.kind(),
        value,
    });
    Ok(fields.chain(extensions).collect())
}

/// Returns the literal for a value, or one literal for each element of a list or map.
pub(super) fn literals(value: &Value, kind: &Kind) -> Result<Vec<String>, u32> {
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
        Value::Message(message) => message_literal(message)?,
        Value::List(list) => {
            return Ok(list.iter().map(|item| literals(item, kind)).collect::<Result<Vec<_>, _>>()?.concat());
        }
        Value::Map(map) => {
            let value_kind =
                kind.as_message().map_or_else(|| kind.clone(), |entry| entry.map_entry_value_field().kind());
            let mut entries = Vec::new();
            for (key, value) in map {
                let (key, value) =
                    (literals(&key.clone().into(), kind)?.concat(), literals(value, &value_kind)?.concat());
                entries.push(format!("{{ key: {key}, value: {value} }}"));
            }
            entries.sort();
            return Ok(entries);
        }
    };
    Ok(vec![literal])
}

fn message_literal(message: &DynamicMessage) -> Result<String, u32> {
    let mut fields = Vec::new();
    for PresentField { name, is_extension, kind, value } in present_fields(message)? {
        let name = if is_extension { format!("[{name}]") } else { name };
        let literals = literals(value, &kind)?.join(", ");
        let is_list = matches!(value, Value::List(_) | Value::Map(_));
        fields.push(if is_list { format!("{name}: [{literals}]") } else { format!("{name}: {literals}") });
    }
    Ok(if fields.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", fields.join(", ")) })
}

/// Formats `text` as a .proto string literal.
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
