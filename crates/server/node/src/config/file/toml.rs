//! Reads TOML files. `num.partitions = 3`, `"num.partitions" = 3` and `[num] partitions = 3` are equivalent.

use std::path::Path;

use toml::de::{DeTable, DeValue};

use super::{FILE_TOO_LARGE_ADVICE, KEY_BYTES_MAX, SETTINGS_MAX, join_list};
use crate::config::{ConfigError, Setting, Source};

pub(super) fn read(path: &Path, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let source = |at: usize| Source::File {
        path: path.to_owned(),
        line: line_ends.partition_point(|end| *end < at) + 1,
    };
    let table = DeTable::parse(text).map_err(|error| ConfigError::Syntax {
        source: source(error.span().map_or(0, |span| span.start)),
        problem: format!("not valid TOML: {}", with_dotted_key_hint(error.message())),
    })?;
    let mut settings = Vec::new();
    flatten("", table.get_ref(), &source, &mut settings)?;
    Ok(settings)
}

/// Adds a hint to a TOML error that can come from setting both `max.connections` and `max.connections.per.ip`, where TOML treats the
/// shorter key as a table.
///
/// The `toml` crate's errors have no kind, so this function matches their text.
fn with_dotted_key_hint(problem: &str) -> String {
    let hint = match problem {
        _ if problem.contains("dotted key") => "",
        "duplicate key" => "keep one of them; ",
        _ => return problem.to_owned(),
    };
    format!("{problem}; {hint}if a key is a prefix of another, write it in quotes: \"max.connections\" = 5")
}

fn flatten(
    prefix: &str,
    table: &DeTable<'_>,
    source: &dyn Fn(usize) -> Source,
    settings: &mut Vec<Setting>,
) -> Result<(), ConfigError> {
    for (name, value) in table {
        let key = format!("{prefix}{}", name.get_ref());
        let source_here = source(name.span().start);
        if key.len() > KEY_BYTES_MAX {
            let problem = format!("a key has more than {KEY_BYTES_MAX} bytes");
            return Err(ConfigError::Syntax { source: source_here, problem });
        }
        if settings.len() == SETTINGS_MAX {
            let problem = format!("the file has more than {SETTINGS_MAX} settings; {FILE_TOO_LARGE_ADVICE}");
            return Err(ConfigError::Syntax { source: source_here, problem });
        }
        let text = match value.get_ref() {
            DeValue::Table(table) => {
                flatten(&format!("{key}."), table, source, settings)?;
                continue;
            }
            DeValue::Array(items) => {
                let items: Option<Vec<_>> = items.iter().map(|item| scalar(item.get_ref())).collect();
                items.and_then(|items| join_list(&key, &items))
            }
            other => scalar(other),
        };
        let Some(value) = text else {
            return Err(ConfigError::BadType { key, found: value.get_ref().type_str(), source: source_here });
        };
        settings.push(Setting { key, value, source: source_here });
    }
    Ok(())
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.clone().into_owned(),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| number.as_str().to_owned(), |number| number.to_string()),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(value) => value.to_string(),
        DeValue::Table(_) | DeValue::Array(_) | DeValue::Datetime(_) => return None,
    })
}
