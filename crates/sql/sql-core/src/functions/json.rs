//! PostgreSQL's operators `->`, `->>`, `#>` and `#>>`, and its casts to `json`, as functions. [`crate::operators`] writes the calls.
//!
//! Contract: JSON is text, and a part of it keeps its spelling. Structs, maps and lists count as their JSON. What is missing is NULL, and
//! a text that is no JSON is an error. Of two equal keys the last one counts.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array, ArrayRef, AsArray as _, StringArray},
        compute::{CastOptions, cast_with_options},
        datatypes::DataType,
        util::display::{ArrayFormatter, FormatOptions},
    },
    common::{exec_datafusion_err, exec_err},
    error::Result,
    logical_expr::ScalarUDF,
};
use jiter::{Jiter, JiterError, Peek};

use super::{Call, function};
use crate::excerpt;

pub(super) fn all() -> Vec<ScalarUDF> {
    let getter = |usage, is_path, as_text| {
        function(usage, &[DataType::Null, DataType::Null], DataType::Utf8, move |call| {
            get(call, is_path, as_text)
        })
    };
    let checked = function("as_json(value)", &[DataType::Null], DataType::Utf8, |call| {
        let documents = documents(&call.column(0)?)?;
        for document in documents.iter().flatten() {
            let mut parser = Jiter::new(document.as_bytes());
            parser.next_skip().and_then(|()| parser.finish()).or_else(|error| invalid(document, &error))?;
        }
        Ok(Arc::new(documents))
    });
    vec![
        getter("json_get(json, key)", false, false),
        getter("json_get_text(json, key)", false, true),
        getter("json_get_path(json, path)", true, false),
        getter("json_get_path_text(json, path)", true, true),
        checked,
    ]
}

/// One step into a document. A part of a path may be both.
struct Step<'a> {
    key: Option<&'a str>,
    /// From 0, or from -1 at the end.
    index: Option<i64>,
}

fn get(call: &Call, is_path: bool, as_text: bool) -> Result<ArrayRef> {
    let (documents, given) = (documents(&call.column(0)?)?, call.large(1)?);
    let is_index = given.data_type().is_integer();
    if !is_path && !is_index && !given.data_type().is_string() && !given.data_type().is_null() {
        return exec_err!("-> and ->> take a text or a whole number, and not {}", given.data_type());
    }
    let steps: Vec<Option<Vec<String>>> = match given.as_list_opt::<i32>() {
        Some(lists) => {
            let parts =
                |list: ArrayRef| Ok(texts(&list)?.iter().map(|part| part.map(str::to_owned)).collect());
            lists.iter().map(|list| list.map_or(Ok(None), parts)).collect::<Result<_>>()?
        }
        None => {
            let parts = |text: &str| if is_path { path(text) } else { Ok(vec![text.to_owned()]) };
            texts(&given)?.iter().map(|text| text.map(parts).transpose()).collect::<Result<_>>()?
        }
    };
    let found = documents.iter().zip(steps.iter().cycle()).map(|pair| {
        let (Some(document), Some(steps)) = pair else { return Ok(None) };
        let steps = steps.iter().map(|step| Step {
            key: (!is_index).then_some(step.as_str()),
            index: step.parse().ok().filter(|_| is_path || is_index),
        });
        find(document, steps, as_text).or_else(|error| invalid(document, &error))
    });
    Ok(Arc::new(found.collect::<Result<StringArray>>()?))
}

fn path(text: &str) -> Result<Vec<String>> {
    let inner = text.trim().strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    let inner = inner.filter(|inner| !inner.contains(['"', '\\', '{', '}'])).ok_or_else(|| {
        exec_datafusion_err!("expected a path such as '{{a,0}}' or ARRAY['a', '0'], and found {text}")
    })?;
    Ok(inner.split_terminator(',').map(|part| part.trim().to_owned()).collect())
}

fn invalid<T>(document: &str, error: &JiterError) -> Result<T> {
    exec_err!("{} is no JSON: {error}; leave such rows out with WHERE", excerpt(document.as_bytes()))
}

fn find<'a>(
    mut json: &str,
    steps: impl Iterator<Item = Step<'a>>,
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

fn child<'a>(json: &'a str, step: &Step<'_>) -> Result<Option<&'a str>, JiterError> {
    let value = |parser: &mut Jiter<'_>| {
        let (peek, begin) = (parser.peek()?, parser.current_index());
        parser.known_skip(peek).map(|()| &json[begin..parser.current_index()])
    };
    let (mut parser, mut found) = (Jiter::new(json.as_bytes()), None);
    match parser.peek()? {
        Peek::Object => {
            let mut next = parser.known_object()?.map(|key| Some(key) == step.key);
            while let Some(is_meant) = next {
                found = Some(value(&mut parser)?).filter(|_| is_meant).or(found);
                next = parser.next_key()?.map(|key| Some(key) == step.key);
            }
        }
        Peek::Array => {
            let (mut items, mut next) = (Vec::new(), parser.known_array()?);
            while next.is_some() {
                items.push(value(&mut parser)?);
                next = parser.array_step()?;
            }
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

/// A text is taken to be JSON already.
fn documents(column: &ArrayRef) -> Result<StringArray> {
    if column.data_type().is_nested() { encode(column) } else { texts(column) }
}

/// The JSON of each value. NaN and the infinities become strings.
fn encode(column: &dyn Array) -> Result<StringArray> {
    let string = |text: &str| serde_json::Value::from(text).to_string();
    let item =
        |all: &StringArray, at| if all.is_valid(at) { all.value(at).to_owned() } else { "null".to_owned() };
    let (nulls, rows) = (column.logical_nulls(), 0..column.len());
    let each = |json: &dyn Fn(usize) -> String| -> Result<StringArray> {
        let is_valid = |row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        Ok(rows.clone().map(|row| is_valid(row).then(|| json(row))).collect())
    };
    let within = |offsets: &[i32], row: usize, part: &dyn Fn(usize) -> String| {
        (offsets[row] as usize..offsets[row + 1] as usize).map(part).collect::<Vec<_>>().join(",")
    };
    match column.data_type() {
        DataType::Struct(fields) => {
            let columns = column.as_struct().columns().iter().map(|field| encode(field));
            let columns = columns.collect::<Result<Vec<_>>>()?;
            each(&|row| {
                let given = fields.iter().zip(&columns).filter(|(_, values)| values.is_valid(row));
                let pairs =
                    given.map(|(field, values)| format!("{}:{}", string(field.name()), values.value(row)));
                format!("{{{}}}", pairs.collect::<Vec<_>>().join(","))
            })
        }
        DataType::Map(..) => {
            let maps = column.as_map();
            let (keys, values) = (texts(maps.keys())?, encode(maps.values())?);
            let pair = |at| format!("{}:{}", string(keys.value(at)), item(&values, at));
            each(&|row| format!("{{{}}}", within(maps.value_offsets(), row, &pair)))
        }
        DataType::List(_) => {
            let lists = column.as_list::<i32>();
            let items = encode(lists.values())?;
            each(&|row| format!("[{}]", within(lists.value_offsets(), row, &|at| item(&items, at))))
        }
        DataType::LargeList(field) | DataType::FixedSizeList(field, _) => {
            encode(&cast_with_options(column, &DataType::List(Arc::clone(field)), &CastOptions::default())?)
        }
        DataType::Binary | DataType::BinaryView | DataType::LargeBinary => {
            let all = cast_with_options(column, &DataType::Binary, &CastOptions::default())?;
            each(&|row| string(&crate::bytes::to_text(all.as_binary::<i32>().value(row))))
        }
        other => {
            let options = FormatOptions::default();
            let formatter = ArrayFormatter::try_new(column, &options)?;
            each(&|row| {
                let text = formatter.value(row).to_string();
                let is_number = other.is_numeric() && text.ends_with(|last: char| last.is_ascii_digit());
                if is_number || *other == DataType::Boolean { text } else { string(&text) }
            })
        }
    }
}
