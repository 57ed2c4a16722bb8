//! Implements PostgreSQL's operators `->`, `->>`, `#>` and `#>>`, its casts to `json`, and the items of arrays, as functions. [`crate::operators`] rewrites the
//! operators to calls.
//!
//! Contract: JSON values are text, and an extracted part keeps its original spelling. Structs, maps and lists are converted to JSON first.
//! A missing key or index gives NULL, and invalid JSON is an error. Of duplicate keys, the last one wins.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array, ArrayRef, AsArray as _, ListBuilder, StringArray, StringBuilder},
        compute::{CastOptions, cast_with_options},
        datatypes::DataType,
        util::display::{ArrayFormatter, FormatOptions},
    },
    common::{exec_datafusion_err, exec_err},
    error::Result,
    logical_expr::ScalarUDF,
};
use jiter::{Jiter, JiterError, Peek};

use super::{CallArguments, scalar_udf};
use crate::{exact::trim_quotient, excerpt};

pub(super) fn json_functions() -> Vec<ScalarUDF> {
    let getter = |usage, is_path, as_text| {
        scalar_udf(usage, &[DataType::Null, DataType::Null], DataType::Utf8, move |call| {
            extract_value(call, is_path, as_text)
        })
    };
    let checked = scalar_udf("as_json(value)", &[DataType::Null], DataType::Utf8, |call| {
        let documents = to_json_documents(&call.column(0)?)?;
        for document in documents.iter().flatten() {
            let mut parser = Jiter::new(document.as_bytes());
            parser
                .next_skip()
                .and_then(|()| parser.finish())
                .or_else(|error| invalid_json_error(document, &error))?;
        }
        Ok(Arc::new(documents))
    });
    vec![
        getter("json_get(json, key)", false, false),
        getter("json_get_text(json, key)", false, true),
        getter("json_get_path(json, path)", true, false),
        getter("json_get_path_text(json, path)", true, true),
        checked,
        scalar_udf("json_typeof(json)", &[DataType::Null], DataType::Utf8, |call| {
            Ok(Arc::new(
                map_documents(call, |json| Ok(type_name(Jiter::new(json.as_bytes()).peek()?)))?
                    .into_iter()
                    .collect::<StringArray>(),
            ))
        }),
        scalar_udf("__json_items(json)", &[DataType::Null], list_type(), |call| list_items(call, false)),
        scalar_udf("__json_item_texts(json)", &[DataType::Null], list_type(), |call| list_items(call, true)),
    ]
}

fn list_type() -> DataType {
    DataType::new_list(DataType::Utf8, true)
}

fn map_documents<T>(
    call: &CallArguments,
    each: impl Fn(&str) -> Result<T, JiterError>,
) -> Result<Vec<Option<T>>> {
    let read = |json| each(json).or_else(|error| invalid_json_error(json, &error));
    to_json_documents(&call.column(0)?)?.iter().map(|json| json.map(read).transpose()).collect()
}

fn type_name(start: Peek) -> &'static str {
    match start {
        Peek::Null => "null",
        Peek::True | Peek::False => "boolean",
        Peek::String => "string",
        Peek::Array => "array",
        Peek::Object => "object",
        _ => "number",
    }
}

/// Splits each JSON array into a list of its items.
fn list_items(call: &CallArguments, as_text: bool) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    lists.extend(map_documents(call, |json| {
        let mut parser = Jiter::new(json.as_bytes());
        let first = parser.next_array()?;
        let items = array_items(json, &mut parser, first)?;
        parser.finish()?;
        items
            .into_iter()
            .map(|item| find_at_path(item, std::iter::empty(), as_text))
            .collect::<Result<Vec<_>, _>>()
    })?);
    Ok(Arc::new(lists.finish()))
}

/// One step of a path into a JSON document. A path element such as `0` can be both an object key and an array index.
struct PathStep<'a> {
    key: Option<&'a str>,
    /// The array index, counted from 0, or from -1 for the last item.
    index: Option<i64>,
}

fn extract_value(call: &CallArguments, is_path: bool, as_text: bool) -> Result<ArrayRef> {
    let (documents, selector) = (to_json_documents(&call.column(0)?)?, call.unexpanded_argument(1)?);
    let is_index = selector.data_type().is_integer();
    if !is_path && !is_index && !selector.data_type().is_string() && !selector.data_type().is_null() {
        return exec_err!("-> and ->> take a text or a whole number, and not {}", selector.data_type());
    }
    let steps: Vec<Option<Vec<String>>> = match selector.as_list_opt::<i32>() {
        Some(lists) => {
            let parts =
                |list: ArrayRef| Ok(texts(&list)?.iter().map(|part| part.map(str::to_owned)).collect());
            lists.iter().map(|list| list.map_or(Ok(None), parts)).collect::<Result<_>>()?
        }
        None => {
            let parts = |text: &str| if is_path { parse_path(text) } else { Ok(vec![text.to_owned()]) };
            texts(&selector)?.iter().map(|text| text.map(parts).transpose()).collect::<Result<_>>()?
        }
    };
    let found = documents.iter().zip(steps.iter().cycle()).map(|pair| {
        let (Some(document), Some(steps)) = pair else { return Ok(None) };
        let steps = steps.iter().map(|step| PathStep {
            key: (!is_index).then_some(step.as_str()),
            index: step.parse().ok().filter(|_| is_path || is_index),
        });
        find_at_path(document, steps, as_text).or_else(|error| invalid_json_error(document, &error))
    });
    Ok(Arc::new(found.collect::<Result<StringArray>>()?))
}

fn parse_path(text: &str) -> Result<Vec<String>> {
    let inner = text.trim().strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    let inner = inner.filter(|inner| !inner.contains(['"', '\\', '{', '}'])).ok_or_else(|| {
        exec_datafusion_err!("expected a path such as '{{a,0}}' or ARRAY['a', '0'], and found {text}")
    })?;
    Ok(inner.split_terminator(',').map(|part| part.trim().to_owned()).collect())
}

fn invalid_json_error<T>(document: &str, error: &JiterError) -> Result<T> {
    exec_err!("{} is no JSON: {error}; leave such rows out with WHERE", excerpt(document.as_bytes()))
}

fn find_at_path<'a>(
    mut json: &str,
    steps: impl Iterator<Item = PathStep<'a>>,
    as_text: bool,
) -> Result<Option<String>, JiterError> {
    for step in steps {
        let Some(part) = child(json, &step)? else { return Ok(None) };
        json = part;
    }
    let mut parser = Jiter::new(json.as_bytes());
    Ok(match parser.peek()? {
        Peek::Null if as_text => None,
        Peek::String if as_text => Some(parser.known_str()?.to_owned()),
        _ => Some(json.to_owned()),
    })
}

fn next_value<'a>(json: &'a str, parser: &mut Jiter<'_>) -> Result<&'a str, JiterError> {
    let (peek, start) = (parser.peek()?, parser.current_index());
    parser.known_skip(peek).map(|()| &json[start..parser.current_index()])
}

/// Returns the items of the array that `parser` has opened. `next` is the start of the first.
fn array_items<'a>(
    json: &'a str,
    parser: &mut Jiter<'_>,
    mut next: Option<Peek>,
) -> Result<Vec<&'a str>, JiterError> {
    let mut items = Vec::new();
    while next.is_some() {
        items.push(next_value(json, parser)?);
        next = parser.array_step()?;
    }
    Ok(items)
}

fn child<'a>(json: &'a str, step: &PathStep<'_>) -> Result<Option<&'a str>, JiterError> {
    let (mut parser, mut found) = (Jiter::new(json.as_bytes()), None);
    match parser.peek()? {
        Peek::Object => {
            let mut next = parser.known_object()?.map(|key| Some(key) == step.key);
            while let Some(is_match) = next {
                found = is_match.then_some(next_value(json, &mut parser)?).or(found);
                next = parser.next_key()?.map(|key| Some(key) == step.key);
            }
        }
        Peek::Array => {
            let first = parser.known_array()?;
            let items = array_items(json, &mut parser, first)?;
            let index = step.index.map(|index| if index < 0 { index + items.len() as i64 } else { index });
            found = index.and_then(|index| items.get(usize::try_from(index).ok()?).copied());
        }
        other => parser.known_skip(other)?,
    }
    parser.finish().map(|()| found)
}

fn texts(column: &dyn Array) -> Result<StringArray> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    Ok(cast_with_options(column, &DataType::Utf8, &strict)?.as_string::<i32>().clone())
}

/// Converts a column to JSON documents. Strings are assumed to be JSON already.
fn to_json_documents(column: &ArrayRef) -> Result<StringArray> {
    if column.data_type().is_nested() { encode(column) } else { texts(column) }
}

/// Encodes each value as JSON. NaN and the infinities become strings.
fn encode(column: &dyn Array) -> Result<StringArray> {
    let string = |text: &str| serde_json::Value::from(text).to_string();
    let item = |all: &StringArray, index| {
        if all.is_valid(index) { all.value(index).to_owned() } else { "null".to_owned() }
    };
    let (nulls, rows) = (column.logical_nulls(), 0..column.len());
    let map_rows = |json: &dyn Fn(usize) -> String| -> Result<StringArray> {
        let is_valid = |row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        Ok(rows.clone().map(|row| is_valid(row).then(|| json(row))).collect())
    };
    let join_items = |offsets: &[i32], row: usize, part: &dyn Fn(usize) -> String| {
        (offsets[row] as usize..offsets[row + 1] as usize).map(part).collect::<Vec<_>>().join(",")
    };
    match column.data_type() {
        DataType::Struct(fields) => {
            let columns = column.as_struct().columns().iter().map(|field| encode(field));
            let columns = columns.collect::<Result<Vec<_>>>()?;
            map_rows(&|row| {
                let non_null = fields.iter().zip(&columns).filter(|(_, values)| values.is_valid(row));
                let pairs =
                    non_null.map(|(field, values)| format!("{}:{}", string(field.name()), values.value(row)));
                format!("{{{}}}", pairs.collect::<Vec<_>>().join(","))
            })
        }
        DataType::Map(..) => {
            let maps = column.as_map();
            let (keys, values) = (texts(maps.keys())?, encode(maps.values())?);
            let pair = |index| format!("{}:{}", string(keys.value(index)), item(&values, index));
            map_rows(&|row| format!("{{{}}}", join_items(maps.value_offsets(), row, &pair)))
        }
        DataType::List(_) => {
            let lists = column.as_list::<i32>();
            let items = encode(lists.values())?;
            map_rows(&|row| {
                format!("[{}]", join_items(lists.value_offsets(), row, &|index| item(&items, index)))
            })
        }
        DataType::LargeList(field) | DataType::FixedSizeList(field, _) => {
            encode(&cast_with_options(column, &DataType::List(Arc::clone(field)), &CastOptions::default())?)
        }
        DataType::Binary | DataType::BinaryView | DataType::LargeBinary => {
            let all = cast_with_options(column, &DataType::Binary, &CastOptions::default())?;
            map_rows(&|row| string(&crate::bytes::to_text(all.as_binary::<i32>().value(row))))
        }
        other => {
            let options = FormatOptions::default();
            let formatter = ArrayFormatter::try_new(column, &options)?;
            map_rows(&|row| {
                let text = formatter.value(row).to_string();
                let is_number = other.is_numeric() && text.ends_with(|last: char| last.is_ascii_digit());
                if is_number || *other == DataType::Boolean {
                    trim_quotient(&text, other).to_owned()
                } else {
                    string(&text)
                }
            })
        }
    }
}
