//! Names the format of a file that is not CSV or JSON, so that the error says what to do with it.

/// The number of leading bytes that can be part of a signature.
pub(crate) const SIGNATURE_BYTES_MAX: usize = 263;

/// If a file's first bytes show an unsupported format, returns a description of it with the remedy, for an error message.
pub fn describe_unsupported_format(start: &[u8]) -> Option<&'static str> {
    let is_markup =
        [&b"<?xml"[..], b"<!DOCTYPE", b"<!doctype", b"<html"].iter().any(|tag| start.starts_with(tag));
    describe_file_format(start).or(is_markup.then_some("XML or HTML; export its data as CSV or JSON"))
}

/// The same for the formats that have no lines.
pub fn describe_file_format(start: &[u8]) -> Option<&'static str> {
    Some(match start {
        [b'P', b'K', 3, 4, ..] => {
            "a spreadsheet (.xlsx, .ods) or another ZIP archive; save the sheet as CSV, or unpack the archive"
        }
        [0xd0, 0xcf, 0x11, 0xe0, ..] => "an Excel workbook (.xls); save the sheet as CSV",
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => "text in UTF-32; save it as UTF-8",
        [0x1f, 0x8b, ..] => "compressed with gzip; unpack it",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "compressed with zstd; unpack it",
        [b'P', b'A', b'R', b'1', 0x15, ..] => "a Parquet file, not text",
        [b'O', b'b', b'j', 1, ..] => "an Avro file, not text",
        _ if start.starts_with(b"%PDF-") => "a PDF document; export its data as CSV",
        [b'B', b'Z', b'h', b'1'..=b'9', 0x31 | 0x17, 0x41 | 0x72, ..] => "compressed with bzip2; unpack it",
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => "compressed with xz; unpack it",
        [4, 0x22, 0x4d, 0x18, ..] => "compressed with lz4; unpack it",
        [0xff, 6, 0, 0, b's', b'N', ..] | [0x82, b'S', b'N', b'A', b'P', ..] => {
            "compressed with snappy; unpack it"
        }
        [b'7', b'z', 0xbc, 0xaf, ..] => "a 7z archive; unpack it",
        _ if start
            .get(257..263)
            .is_some_and(|tag| tag == b"ustar\0" || tag == b"ustar " && start[99] == 0) =>
        {
            "a tar archive; unpack it"
        }
        _ if start.starts_with(b"ARROW1\0") => "an Arrow file, not text",
        _ if start.starts_with(b"SQLite format 3\0") => "a SQLite database; export its rows as CSV",
        _ => return None,
    })
}
