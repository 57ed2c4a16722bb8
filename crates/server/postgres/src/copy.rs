//! Parses `COPY … TO STDOUT` and `COPY … FROM STDIN`, and encodes the rows of the former. `upload` decodes the rows of the latter. No I/O.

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
    encode::ColumnEncoder,
    settings::is_utf8,
    wire::{sql_to_wire_error, user_error},
};

/// The header of the binary format: the signature, no flags, and an empty header extension.
pub(crate) const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
pub(crate) const BINARY_TRAILER: &[u8] = b"\xff\xff";
/// The bytes that the text format escapes with a backslash, each with the letter that follows the backslash.
pub(crate) const ESCAPES: [(u8, u8); 6] =
    [(8, b'b'), (9, b't'), (10, b'n'), (11, b'v'), (12, b'f'), (13, b'r')];

#[derive(Debug, Clone)]
pub(crate) struct CopyStatement {
    /// The query that produces the rows of a `TO STDOUT`. For a `FROM STDIN`, it only determines the columns of `target`.
    pub(crate) query: Statement,
    /// The destination table of a `FROM STDIN`. `None` for a `TO STDOUT`.
    pub(crate) target: Option<String>,
    pub(crate) layout: CopyLayout,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyFormat {
    Text,
    Csv,
    Binary,
}

#[derive(Debug, Clone)]
pub(crate) struct CopyLayout {
    pub(crate) format: CopyFormat,
    pub(crate) delimiter: u8,
    pub(crate) quote: u8,
    pub(crate) null: String,
    pub(crate) has_header: bool,
}

impl CopyStatement {
    /// Parses a `COPY` to `STDOUT` or from `STDIN`. Returns `None` for any other statement, including a `COPY` that uses a file.
    pub(crate) fn parse(statement: &Statement) -> PgWireResult<Option<Self>> {
        let words = statement.words();
        let has = |pair: [&str; 2]| words.first() == Some(&"copy") && words.windows(2).any(|two| two == pair);
        if !has(["to", "stdout"]) && !has(["from", "stdin"]) {
            return Ok(None);
        }
        // The inner query is in Klamm's SQL dialect, which this parser may reject, so replace it with a placeholder.
        let text = statement.to_string();
        let end = text.to_ascii_lowercase().rfind("stdout").and_then(|at| text[..at].rfind(')'));
        let query = end.and_then(|end| {
            Some((text.get("copy".len()..end)?.trim_start().strip_prefix('(')?, &text[end + 1..]))
        });
        let without_query = query.map_or(text.clone(), |(_, rest)| format!("COPY query {rest}"));
        let parsed = Parser::parse_sql(&GenericDialect {}, &without_query)
            .map_err(|error| user_error("42601", error.to_string()))?;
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
            return Err(user_error("42601", "expected COPY (query) TO STDOUT, or COPY table FROM STDIN"));
        };
        let names: Vec<_> = columns.iter().map(ToString::to_string).collect();
        let select_from_table = format!(
            "SELECT {} FROM {table_name}",
            if names.is_empty() { "*".to_owned() } else { names.join(", ") }
        );
        let query = Statement::one(query.map_or(&select_from_table, |(query, _)| query))
            .map_err(sql_to_wire_error)?;
        if !matches!(
            query.words().first(),
            Some(&("select" | "with" | "values" | "from" | "show" | "explain" | "describe"))
        ) {
            return Err(user_error("0A000", "COPY takes a table or a query"));
        }
        let table = object_name_to_table_reference(table_name.clone(), true).map_err(sql_to_wire_error)?;
        let target = (!to).then(|| table.table().to_owned());
        Ok(Some(Self { query, target, layout: CopyLayout::from_options(options, legacy_options)? }))
    }
}

impl CopyLayout {
    fn from_options(options: &[CopyOption], legacy: &[CopyLegacyOption]) -> PgWireResult<Self> {
        let unsupported = |option: &dyn ToString| {
            user_error("0A000", format!("COPY does not support {}", option.to_string()))
        };
        let (mut format, mut delimiter, mut quote, mut null, mut has_header) =
            (CopyFormat::Text, None, '"', None, false);
        for option in options {
            match option {
                CopyOption::Format(name) => {
                    format = match &*name.value.to_lowercase() {
                        "text" => CopyFormat::Text,
                        "csv" => CopyFormat::Csv,
                        "binary" => CopyFormat::Binary,
                        _ => return Err(unsupported(option)),
                    }
                }
                CopyOption::Delimiter(symbol) => delimiter = Some(*symbol),
                CopyOption::Quote(symbol) => quote = *symbol,
                CopyOption::Null(text) => null = Some(text.clone()),
                CopyOption::Header(is_on) => has_header = *is_on,
                CopyOption::Encoding(name) if is_utf8(name) => {}
                other => return Err(unsupported(other)),
            }
        }
        for option in legacy {
            match option {
                CopyLegacyOption::Binary => format = CopyFormat::Binary,
                CopyLegacyOption::Delimiter(symbol) => delimiter = Some(*symbol),
                CopyLegacyOption::Null(text) => null = Some(text.clone()),
                CopyLegacyOption::Header => has_header = true,
                CopyLegacyOption::Csv(csv_options) => {
                    format = CopyFormat::Csv;
                    for option in csv_options {
                        match option {
                            CopyLegacyCsvOption::Header => has_header = true,
                            CopyLegacyCsvOption::Quote(symbol) => quote = *symbol,
                            other => return Err(unsupported(other)),
                        }
                    }
                }
                other => return Err(unsupported(other)),
            }
        }
        let (default_delimiter, default_null) =
            if format == CopyFormat::Csv { (',', "") } else { ('\t', "\\N") };
        let delimiter = delimiter.unwrap_or(default_delimiter);
        let is_allowed =
            |symbol: char| symbol.is_ascii() && !symbol.is_ascii_alphanumeric() && !"\\\r\n".contains(symbol);
        if !is_allowed(delimiter) || !is_allowed(quote) || delimiter == quote {
            return Err(user_error(
                "22023",
                "COPY's delimiter and quote must be two different ASCII symbols other than a backslash",
            ));
        }
        let null = null.unwrap_or(default_null.to_owned());
        Ok(Self { format, delimiter: delimiter as u8, quote: quote as u8, null, has_header })
    }

    /// Returns the bytes that precede the first row: the binary header, a line of column names, or nothing.
    pub(crate) fn encode_header<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<u8> {
        match self.format {
            CopyFormat::Binary => BINARY_HEADER.to_vec(),
            _ if self.has_header => self.encode_line(names.map(|name| Some(name.into())).collect()),
            _ => Vec::new(),
        }
    }

    pub(crate) fn encode_row(&self, columns: &[ColumnEncoder], row: usize) -> PgWireResult<Vec<u8>> {
        if self.format == CopyFormat::Binary {
            let mut out = Vec::new();
            out.put_i16(columns.len() as i16);
            return columns
                .iter()
                .try_for_each(|column| column.write_length_prefixed(row, &mut out))
                .map(|()| out);
        }
        let cell = |column: &ColumnEncoder| {
            let mut text = Vec::new();
            Ok(column.write_value(row, &mut text)?.then_some(text))
        };
        Ok(self.encode_line(columns.iter().map(cell).collect::<PgWireResult<_>>()?))
    }

    fn encode_line(&self, cells: Vec<Option<Vec<u8>>>) -> Vec<u8> {
        let mut out = Vec::new();
        for (index, cell) in cells.into_iter().enumerate() {
            out.extend((index > 0).then_some(self.delimiter));
            let is_special = |byte: &u8| [self.delimiter, self.quote, b'\n', b'\r'].contains(byte);
            match cell {
                None => out.extend(self.null.bytes()),
                Some(text) if self.format == CopyFormat::Text => {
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
