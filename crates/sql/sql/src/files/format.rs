//! Determines the format of a table's files: from the statement, else from their extensions, else from their first bytes.

use datafusion::{common::plan_err, error::Result};
use futures_util::TryStreamExt as _;
use klamm_sql_core::{
    Warnings,
    text_files::{TextFormat, describe_unsupported_format},
};

use super::{FileReadRequest, chunks::chunks, file::ListedFile};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DataFileFormat {
    Parquet,
    Avro,
    Text(TextFormat),
}

impl DataFileFormat {
    pub(super) fn of_name(name: &str) -> Option<Self> {
        match &*extension(name) {
            "parquet" => Some(Self::Parquet),
            "avro" => Some(Self::Avro),
            other => TextFormat::of_extension(other).map(Self::Text),
        }
    }

    /// Determines the format, and removes from `files` those with another extension that a directory or glob also matched. `files` must not
    /// be empty.
    pub(super) async fn choose(
        request: &FileReadRequest,
        files: &mut Vec<ListedFile>,
        warnings: &Warnings,
    ) -> Result<Self> {
        let named = || files.iter().filter_map(|file| Some((Self::of_name(&file.name)?, &file.name)));
        let format = match (request.format, named().next()) {
            (Some(stated), _) => stated,
            (None, None) => return Self::detect_from_content(&files[0]).await,
            (None, Some((format, one))) => match named().find(|(other, _)| *other != format) {
                None => format,
                Some((_, other)) => {
                    return plan_err!(
                        "{one} and {other} have different formats; choose one with a glob, such as **/*.{}",
                        extension(one)
                    );
                }
            },
        };
        let fits =
            |file: &ListedFile| file.relative_path.is_empty() || Self::of_name(&file.name) == Some(format);
        if files.iter().any(fits) {
            for other in files.extract_if(.., |file| !fits(file)) {
                warnings.count("files with another extension that were left out", 1, || other.name);
            }
        }
        Ok(format)
    }

    async fn detect_from_content(file: &ListedFile) -> Result<Self> {
        let (name, start) = (&file.name, chunks(file).try_next().await?.unwrap_or_default());
        let text = start.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&start).trim_ascii_start();
        match (&start[..], describe_unsupported_format(&start)) {
            ([b'P', b'A', b'R', b'1', ..], Some(_)) => Ok(Self::Parquet),
            ([b'O', b'b', b'j', 1, ..], _) => Ok(Self::Avro),
            (_, Some(what)) => plan_err!("{name} is {what}"),
            _ if matches!(text, [b'{', ..] | [b'[', b'{' | b'\n' | b'\r' | b' ', ..]) => {
                Ok(Self::Text(TextFormat::Json))
            }
            _ if matches!(&*extension(name), "txt" | "") => Ok(Self::Text(TextFormat::Csv)),
            _ => plan_err!(
                "the format of {name} is not known; there are CSV, JSON, Parquet and Avro. State it, such as read_csv('{name}')"
            ),
        }
    }
}

/// Returns a file's extension in lower case, ignoring a compression suffix such as `.gz`.
fn extension(name: &str) -> String {
    let name = name.rsplit('/').next().unwrap_or_default().to_lowercase();
    let mut extensions = name.split('.').skip(1).collect::<Vec<_>>();
    extensions.pop_if(|last| ["gz", "gzip", "zst", "zstd", "bz2", "xz"].contains(last));
    extensions.pop().unwrap_or_default().to_owned()
}
