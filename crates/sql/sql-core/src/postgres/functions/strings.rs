//! The functions that make text of values, and those that take text apart.

use datafusion::{
    arrow::array::AsArray as _,
    common::{exec_datafusion_err, exec_err},
    error::Result,
    sql::sqlparser::keywords::{ALL_KEYWORDS, ALL_KEYWORDS_INDEX, Keyword},
};

use super::overload::{
    Function,
    Kind::{Any, Bytes, Integer, Text},
    Overload, Row, Value,
};
use crate::postgres::text;

/// The name of the function that a cast to text and `||` apply to a value of another type.
pub const TO_TEXT: &str = "to_text";
/// The largest width in a pattern of `format`.
const WIDTH_MAX: usize = 10_000;

pub(super) const FUNCTIONS: &[&Function] = &[
    &TEXT,
    &Function {
        name: "to_bytes",
        overloads: &[
            Overload(&[Bytes], Bytes, |row| {
                Ok(row.any(0).map_or(Value::Null, |(column, at)| {
                    Value::Bytes(column.as_binary::<i32>().value(at).to_vec())
                }))
            }),
            Overload(&[Text], Bytes, |row| match text::parse_bytes(row.text(0)) {
                Some(bytes) => Ok(Value::Bytes(bytes)),
                None => exec_err!(
                    "a backslash in a BYTEA begins \\x, \\\\ or three octal digits; raw_bytes takes any text"
                ),
            }),
        ],
    },
    &Function { name: "format", overloads: &[Overload(&[Text, Any], Text, format)] },
    &Function {
        name: "quote_ident",
        overloads: &[Overload(&[Text], Text, |row| Ok(Value::Text(quote_name(row.text(0)))))],
    },
    &Function {
        name: "quote_literal",
        overloads: &[Overload(&[Any], Text, |row| {
            Ok(cast_to_text(row)?.map_or(Value::Null, |text| Value::Text(quote_text(Some(&text)))))
        })],
    },
    &Function {
        name: "quote_nullable",
        overloads: &[Overload(&[Any], Text, |row| {
            Ok(Value::Text(quote_text(cast_to_text(row)?.as_deref())))
        })],
    },
    &Function { name: "__like_pattern", overloads: &[Overload(&[Text, Text], Text, like_pattern)] },
    &Function {
        name: "num_nulls",
        overloads: &[Overload(&[Any, Any], Integer, |row| {
            Ok(Value::Integer((0..row.len()).filter(|at| row.any(*at).is_none()).count() as i64))
        })],
    },
    &Function {
        name: "num_nonnulls",
        overloads: &[Overload(&[Any, Any], Integer, |row| {
            Ok(Value::Integer((0..row.len()).filter_map(|at| row.any(at)).count() as i64))
        })],
    },
];

/// The cast to text.
pub(in crate::postgres) const TEXT: Function = Function {
    name: TO_TEXT,
    overloads: &[Overload(&[Any], Text, |row| Ok(cast_to_text(row)?.map_or(Value::Null, Value::Text)))],
};

/// The text in which a value is sent. Unlike the cast, it has `t` and `f` for booleans.
pub(in crate::postgres) const OUTPUT: Function = Function {
    name: "{}",
    overloads: &[Overload(&[Any], Text, |row| Ok(output(row, 0)?.map_or(Value::Null, Value::Text)))],
};

fn output(row: &Row<'_>, at: usize) -> Result<Option<String>> {
    row.any(at).map(|(column, row)| text::format(column, row)).transpose()
}

fn cast_to_text(row: &Row<'_>) -> Result<Option<String>> {
    match row.any(0) {
        Some((column, at)) if let Some(booleans) = column.as_boolean_opt() => {
            Ok(Some(booleans.value(at).to_string()))
        }
        _ => output(row, 0),
    }
}

fn quote_name(name: &str) -> String {
    use Keyword as K;
    let keyword = ALL_KEYWORDS.binary_search(&&*name.to_ascii_uppercase()).map(|at| ALL_KEYWORDS_INDEX[at]);
    #[rustfmt::skip]
    let is_reserved = matches!(keyword, Ok(
        K::ALL | K::ANALYZE | K::AND | K::ANY | K::ARRAY | K::AS | K::ASC | K::BETWEEN | K::BIGINT | K::BINARY | K::BIT | K::BOOLEAN | K::BOTH
        | K::CASE | K::CAST | K::CHAR | K::CHARACTER | K::CHECK | K::COALESCE | K::COLLATE | K::COLLATION | K::COLUMN | K::CONSTRAINT
        | K::CREATE | K::CROSS | K::CURRENT_DATE | K::CURRENT_TIME | K::CURRENT_TIMESTAMP | K::CURRENT_USER | K::DEC | K::DECIMAL | K::DEFAULT
        | K::DESC | K::DISTINCT | K::DO | K::ELSE | K::END | K::EXCEPT | K::EXISTS | K::EXTRACT | K::FALSE | K::FETCH | K::FLOAT | K::FOR
        | K::FOREIGN | K::FROM | K::FULL | K::GRANT | K::GROUP | K::GROUPING | K::HAVING | K::ILIKE | K::IN | K::INNER | K::INT | K::INTEGER
        | K::INTERSECT | K::INTERVAL | K::INTO | K::IS | K::JOIN | K::LATERAL | K::LEADING | K::LEFT | K::LIKE | K::LIMIT | K::NATURAL
        | K::NONE | K::NOT | K::NULL | K::NULLIF | K::NUMERIC | K::OFFSET | K::ON | K::ONLY | K::OR | K::ORDER | K::OUT | K::OUTER
        | K::POSITION | K::PRECISION | K::PRIMARY | K::REAL | K::REFERENCES | K::RETURNING | K::RIGHT | K::ROW | K::SELECT | K::SIMILAR
        | K::SMALLINT | K::SOME | K::SUBSTRING | K::TABLE | K::THEN | K::TIME | K::TIMESTAMP | K::TO | K::TRAILING | K::TRIM | K::TRUE
        | K::UNION | K::UNIQUE | K::USER | K::USING | K::VALUES | K::VARCHAR | K::WHEN | K::WHERE | K::WINDOW | K::WITH
    ));
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    if is_plain && !is_reserved { name.to_owned() } else { crate::quoted(name) }
}

fn quote_text(text: Option<&str>) -> String {
    let Some(text) = text else { return "NULL".to_owned() };
    format!(
        "{}'{}'",
        if text.contains('\\') { "E" } else { "" },
        text.replace('\'', "''").replace('\\', "\\\\")
    )
}

/// Implements the specifiers `%[position$][-][width]type` with the types `s`, `I` and `L`.
fn format(row: &Row<'_>) -> Result<Value> {
    let invalid = || {
        exec_datafusion_err!(
            "format takes %s, %I and %L, with a position and a width up to {WIDTH_MAX}, and an argument for each"
        )
    };
    let (mut result, mut rest, mut position) = (String::new(), row.text(0), 0);
    while let Some((plain, specifier)) = rest.split_once('%') {
        result += plain;
        let (options, end) = specifier.split_at(
            specifier
                .find(|next: char| !next.is_ascii_digit() && !"$-".contains(next))
                .ok_or_else(invalid)?,
        );
        let mut end = end.chars();
        let (kind, width) = (end.next(), options.rsplit('$').next().unwrap_or_default());
        rest = end.as_str();
        if (options, kind) == ("", Some('%')) {
            result.push('%');
            continue;
        }
        position = options
            .split_once('$')
            .map_or(Ok(position + 1), |(given, _)| given.parse())
            .map_err(|_| invalid())?;
        let value =
            output(row, Some(position).filter(|at| (1..row.len()).contains(at)).ok_or_else(invalid)?)?;
        let text = match (kind, value) {
            (Some('s'), value) => value.unwrap_or_default(),
            (Some('I'), Some(name)) => quote_name(&name),
            (Some('L'), value) => quote_text(value.as_deref()),
            _ => return Err(invalid()),
        };
        let (is_left_aligned, width) =
            (width.starts_with('-'), format!("0{}", width.trim_start_matches('-')).parse().ok());
        let width = width.filter(|width| *width <= WIDTH_MAX).ok_or_else(invalid)?;
        result += &if is_left_aligned { format!("{text:<width$}") } else { format!("{text:>width$}") };
    }
    Ok(Value::Text(result + rest))
}

/// Converts a pattern of `LIKE` with its own escape character, or with none, to one with the backslash.
fn like_pattern(row: &Row<'_>) -> Result<Value> {
    let (mut escapes, mut characters, mut pattern) =
        (row.text(1).chars(), row.text(0).chars(), String::new());
    let (escape, None) = (escapes.next(), escapes.next()) else {
        return exec_err!("ESCAPE takes at most one character");
    };
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => match characters.next() {
                Some(escaped) => pattern.extend(['\\', escaped]),
                None => return exec_err!("a pattern of LIKE can't end with its escape character"),
            },
            '\\' => pattern += r"\\",
            other => pattern.push(other),
        }
    }
    Ok(Value::Text(pattern))
}
