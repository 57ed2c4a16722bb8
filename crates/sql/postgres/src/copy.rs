//! `COPY … TO STDOUT` and `COPY … FROM STDIN`: the statement, and the rows that it writes. `upload` reads rows. Pure.

use bytes::BufMut as _;
use datafusion::sql::{
    planner::object_name_to_table_reference,
    sqlparser::{
        ast::{self, CopyLegacyCsvOption, CopyLegacyOption, CopyOption, CopySource},
        dialect::GenericDialect,
        parser::Parser,
    },
};
use klamm_sql::Statement;
use pgwire::error::PgWireResult;

use crate::{
    encode::Column,
    settings::is_utf8,
    wire::{of_sql, refusal},
};

/// The signature of the binary form, no flags, and no extension.
pub(crate) const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
pub(crate) const BINARY_TRAILER: &[u8] = b"\xff\xff";
/// The bytes that the text form writes as a backslash and a letter.
pub(crate) const ESCAPES: [(u8, u8); 6] =
    [(8, b'b'), (9, b't'), (10, b'n'), (11, b'v'), (12, b'f'), (13, b'r')];

#[derive(Debug, Clone)]
pub(crate) struct Copy {
    /// It gives the rows, or the columns of `target`.
    pub(crate) query: Statement,
    /// The table of a `FROM STDIN`.
    pub(crate) target: Option<String>,
    pub(crate) layout: Layout,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    Csv,
    Binary,
}

#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub(crate) form: Form,
    pub(crate) delimiter: u8,
    pub(crate) quote: u8,
    pub(crate) null: String,
    pub(crate) has_header: bool,
}

impl Copy {
    /// None if its rows do not pass through the connection.
    pub(crate) fn of(statement: &Statement) -> PgWireResult<Option<Self>> {
        let words = statement.words();
        let has = |pair: [&str; 2]| words.first() == Some(&"copy") && words.windows(2).any(|two| two == pair);
        if !has(["to", "stdout"]) && !has(["from", "stdin"]) {
            return Ok(None);
        }
        // A query is in Klamm's SQL, which this parser may not know.
        let text = statement.to_string();
        let end = text.to_ascii_lowercase().rfind("stdout").and_then(|at| text[..at].rfind(')'));
        let query = end.and_then(|end| {
            Some((text.get("copy".len()..end)?.trim_start().strip_prefix('(')?, &text[end + 1..]))
        });
        let plain = query.map_or(text.clone(), |(_, rest)| format!("COPY query {rest}"));
        let parsed = Parser::parse_sql(&GenericDialect {}, &plain)
            .map_err(|error| refusal("42601", error.to_string()))?;
        let [
            ast::Statement::Copy {
                source: CopySource::Table { table_name, columns },
                to,
                options,
                legacy_options,
                ..
            },
        ] = &parsed[..]
        else {
            return Err(refusal("42601", "expected COPY (query) TO STDOUT, or COPY table FROM STDIN"));
        };
        let names: Vec<_> = columns.iter().map(ToString::to_string).collect();
        let all = format!(
            "SELECT {} FROM {table_name}",
            if names.is_empty() { "*".to_owned() } else { names.join(", ") }
        );
        let query = Statement::one(query.map_or(&all, |(query, _)| query)).map_err(of_sql)?;
        if !matches!(
            query.words().first(),
            Some(&("select" | "with" | "values" | "from" | "show" | "explain" | "describe"))
        ) {
            return Err(refusal("0A000", "COPY takes a table or a query"));
        }
        let table = object_name_to_table_reference(table_name.clone(), true).map_err(of_sql)?;
        let target = (!to).then(|| table.table().to_owned());
        Ok(Some(Self { query, target, layout: Layout::of(options, legacy_options)? }))
    }
}

impl Layout {
    fn of(options: &[CopyOption], legacy: &[CopyLegacyOption]) -> PgWireResult<Self> {
        let unsupported =
            |option: &dyn ToString| refusal("0A000", format!("COPY does not support {}", option.to_string()));
        let (mut form, mut delimiter, mut quote, mut null, mut has_header) =
            (Form::Text, None, '"', None, false);
        for option in options {
            match option {
                CopyOption::Format(name) => {
                    form = match &*name.value.to_lowercase() {
                        "text" => Form::Text,
                        "csv" => Form::Csv,
                        "binary" => Form::Binary,
                        _ => return Err(unsupported(option)),
                    }
                }
                CopyOption::Delimiter(sign) => delimiter = Some(*sign),
                CopyOption::Quote(sign) => quote = *sign,
                CopyOption::Null(text) => null = Some(text.clone()),
                CopyOption::Header(is_on) => has_header = *is_on,
                CopyOption::Encoding(name) if is_utf8(name) => {}
                other => return Err(unsupported(other)),
            }
        }
        for option in legacy {
            match option {
                CopyLegacyOption::Binary => form = Form::Binary,
                CopyLegacyOption::Delimiter(sign) => delimiter = Some(*sign),
                CopyLegacyOption::Null(text) => null = Some(text.clone()),
                CopyLegacyOption::Header => has_header = true,
                CopyLegacyOption::Csv(more) => {
                    form = Form::Csv;
                    for option in more {
                        match option {
                            CopyLegacyCsvOption::Header => has_header = true,
                            CopyLegacyCsvOption::Quote(sign) => quote = *sign,
                            other => return Err(unsupported(other)),
                        }
                    }
                }
                other => return Err(unsupported(other)),
            }
        }
        let (usual_delimiter, usual_null) = if form == Form::Csv { (',', "") } else { ('\t', "\\N") };
        let delimiter = delimiter.unwrap_or(usual_delimiter);
        let is_fit =
            |sign: char| sign.is_ascii() && !sign.is_ascii_alphanumeric() && !"\\\r\n".contains(sign);
        if !is_fit(delimiter) || !is_fit(quote) || delimiter == quote {
            return Err(refusal(
                "22023",
                "COPY's delimiter and quote are two different ASCII signs, and no backslash",
            ));
        }
        let null = null.unwrap_or(usual_null.to_owned());
        Ok(Self { form, delimiter: delimiter as u8, quote: quote as u8, null, has_header })
    }

    /// What comes before the first row.
    pub(crate) fn header<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<u8> {
        match self.form {
            Form::Binary => BINARY_HEADER.to_vec(),
            _ if self.has_header => self.line(names.map(|name| Some(name.into())).collect()),
            _ => Vec::new(),
        }
    }

    pub(crate) fn row(&self, columns: &[Column], row: usize) -> PgWireResult<Vec<u8>> {
        if self.form == Form::Binary {
            let mut out = Vec::new();
            out.put_i16(columns.len() as i16);
            return columns.iter().try_for_each(|column| column.framed(row, &mut out)).map(|()| out);
        }
        let cell = |column: &Column| {
            let mut text = Vec::new();
            Ok(column.plain(row, &mut text)?.then_some(text))
        };
        Ok(self.line(columns.iter().map(cell).collect::<PgWireResult<_>>()?))
    }

    fn line(&self, cells: Vec<Option<Vec<u8>>>) -> Vec<u8> {
        let mut out = Vec::new();
        for (index, cell) in cells.into_iter().enumerate() {
            out.extend((index > 0).then_some(self.delimiter));
            let is_special = |byte: &u8| [self.delimiter, self.quote, b'\n', b'\r'].contains(byte);
            match cell {
                None => out.extend(self.null.bytes()),
                Some(text) if self.form == Form::Text => {
                    for byte in text {
                        match ESCAPES.iter().find(|(known, _)| *known == byte) {
                            Some((_, letter)) => out.extend([b'\\', *letter]),
                            None if byte == b'\\' || byte == self.delimiter => out.extend([b'\\', byte]),
                            None => out.push(byte),
                        }
                    }
                }
                Some(text)
                    if text == self.null.as_bytes() || text == b"\\." || text.iter().any(is_special) =>
                {
                    out.push(self.quote);
                    out.extend(
                        text.into_iter()
                            .flat_map(|byte| std::iter::repeat_n(byte, 1 + usize::from(byte == self.quote))),
                    );
                    out.push(self.quote);
                }
                Some(text) => out.extend(text),
            }
        }
        out.push(b'\n');
        out
    }
}
