//! Checks and adjusts a .proto text before the parser sees it. The parser recurses without a bound in options, copies the name after
//! `extend` for each field and the options after `extensions` for each range, and does not accept options after a single extension number.

use std::borrow::Cow;

use crate::limits::DEPTH_MAX;

/// The maximum length of a full name, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 512;
/// The maximum total size of the options that the parser copies for a file's extension ranges. A statement's options are copied for each of
/// its ranges but the first.
const SHARED_OPTIONS_BYTES_MAX: usize = 64 << 10;

pub(super) const EDITIONS_UNSUPPORTED_MESSAGE: &str =
    "Protobuf editions are not supported: use the syntax proto2 or proto3";

/// A token of a .proto text: a word, a number, a string literal or any other single byte.
#[derive(Clone, Copy)]
struct Token<'a> {
    offset: usize,
    bytes: &'a [u8],
}

impl Token<'_> {
    fn end(self) -> usize {
        self.offset + self.bytes.len()
    }

    fn is_number(self) -> bool {
        self.bytes[0].is_ascii_digit()
    }
}

/// An error in the text of a .proto file, with its 1-based line number.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {cause}")]
pub(super) struct SourceError {
    line: usize,
    cause: SourceErrorKind,
}

/// The reasons for rejecting a .proto text before it is parsed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceErrorKind {
    #[error("{EDITIONS_UNSUPPORTED_MESSAGE}")]
    Editions,
    #[error("'{closer}' closes no '{opener}'")]
    UnmatchedBracket { closer: char, opener: char },
    #[error("a comment has no end, or has /* in it")]
    UnterminatedComment,
    #[error("a string does not end in its line")]
    UnterminatedString,
    #[error("brackets nest deeper than {depth_max}")]
    TooDeep { depth_max: usize },
    #[error("a name has more than {NAME_BYTES_MAX} bytes")]
    NameTooLong,
    #[error("ranges of extensions share more than {SHARED_OPTIONS_BYTES_MAX} bytes of options")]
    SharedOptionsTooLarge,
}

/// A byte offset in the text, and the error at that offset.
type ErrorAtOffset = (usize, SourceErrorKind);

/// Checks a file's text against the limits, and returns it in a form that the parser accepts.
pub(super) fn prepare_for_parser(text: &str) -> Result<Cow<'_, str>, SourceError> {
    let prepared = tokenize(text).and_then(|tokens| {
        if let Some(first) = tokens.first().filter(|first| first.bytes == b"edition") {
            return Err((first.offset, SourceErrorKind::Editions));
        }
        check_brackets(&tokens, b"{[", DEPTH_MAX)?;
        check_name_lengths(&tokens)?;
        prepare_extension_ranges(text, &tokens)
    });
    prepared.map_err(|(at, cause)| SourceError {
        line: 1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count(),
        cause,
    })
}

/// Checks the bracket nesting of an option's aggregate value. `text` excludes the outer braces.
pub(super) fn check_aggregate_nesting(text: &str, depth_max: usize) -> Result<(), SourceErrorKind> {
    tokenize(&format!("{{{text}}}"))
        .and_then(|tokens| check_brackets(&tokens, b"{[<", depth_max))
        .map_err(|(_, error)| error)
}

/// Splits `text` into tokens, and drops comments and white space.
fn tokenize(text: &str) -> Result<Vec<Token<'_>>, ErrorAtOffset> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let (mut offset, mut tokens) = (0, Vec::new());
    while let Some(rest) = text.as_bytes().get(offset..).filter(|rest| !rest.is_empty()) {
        let (length, is_token) = match rest {
            [b'/', b'/', ..] | [b'#', ..] => (rest.iter().take_while(|byte| **byte != b'\n').count(), false),
            [b'/', b'*', comment @ ..] => {
                match comment.windows(2).position(|pair| pair == b"*/" || pair == b"/*") {
                    Some(end) if comment[end] == b'*' => (end + 4, false),
                    _ => return Err((offset, SourceErrorKind::UnterminatedComment)),
                }
            }
            [b'"' | b'\'', ..] => {
                (string_literal_length(rest).ok_or((offset, SourceErrorKind::UnterminatedString))?, true)
            }
            [b' ' | b'\t'..=b'\r', ..] => (1, false),
            _ => (rest.iter().take_while(|byte| is_word(byte)).count().max(1), true),
        };
        if is_token {
            tokens.push(Token { offset, bytes: &rest[..length] });
        }
        offset += length;
    }
    Ok(tokens)
}

/// Returns the length of the string literal at the start of `text`, including its quotes, or `None` if it is not closed on the same line.
fn string_literal_length(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    while *text.get(at)? != text[0] {
        at += usize::from(text[at] == b'\\');
        text.get(at).filter(|byte| **byte != b'\n')?;
        at += 1;
    }
    Some(at + 1)
}

/// Checks that the brackets of the kinds in `openers` are properly matched, and nest at most `depth_max` deep.
fn check_brackets(tokens: &[Token], openers: &[u8], depth_max: usize) -> Result<(), ErrorAtOffset> {
    let mut open = Vec::new();
    for Token { offset: at, bytes } in tokens {
        let opener = match bytes {
            [b'}'] => b'{',
            [b']'] => b'[',
            [b'>'] => b'<',
            [byte] if openers.contains(byte) && open.len() == depth_max => {
                return Err((*at, SourceErrorKind::TooDeep { depth_max }));
            }
            [byte] if openers.contains(byte) => {
                open.push(*byte);
                continue;
            }
            _ => continue,
        };
        if openers.contains(&opener) && open.pop() != Some(opener) {
            return Err((
                *at,
                SourceErrorKind::UnmatchedBracket { closer: bytes[0].into(), opener: opener.into() },
            ));
        }
    }
    Ok(())
}

/// Checks the length of each dotted name.
fn check_name_lengths(tokens: &[Token]) -> Result<(), ErrorAtOffset> {
    let is_word = |token: &Token| token.bytes[0].is_ascii_alphabetic() || token.bytes[0] == b'_';
    let is_dot = |token: &Token| token.bytes == b".";
    for name in tokens.chunk_by(|one, next| is_word(one) && is_dot(next) || is_dot(one) && is_word(next)) {
        // Skip two tokens, because in `extend .a.B` the keyword and the dot look like the start of the name.
        let parts = if name.len() > 2 { &name[2..] } else { &[] };
        let bytes = parts.iter().map(|part| part.bytes.len()).sum::<usize>();
        if bytes > NAME_BYTES_MAX
            || name.iter().any(|part| is_word(part) && part.bytes.len() > NAME_BYTES_MAX)
        {
            return Err((name[0].offset, SourceErrorKind::NameTooLong));
        }
    }
    Ok(())
}

/// Limits the size of the options that extension ranges share, and rewrites `extensions 5 [` as `extensions 5 to 5 [`.
fn prepare_extension_ranges<'a>(text: &'a str, mut tokens: &[Token]) -> Result<Cow<'a, str>, ErrorAtOffset> {
    let (mut out, mut copied, mut shared) = (String::new(), 0, 0_usize);
    while let Some(start) =
        tokens.windows(2).position(|pair| pair[0].bytes == b"extensions" && pair[1].is_number())
    {
        tokens = &tokens[start + 1..];
        let in_list =
            |token: &&Token| token.is_number() || matches!(token.bytes, b"," | b"-" | b"to" | b"max");
        let (list, rest) = tokens.split_at(tokens.iter().take_while(in_list).count());
        let (options, rest) = rest.split_at(bracketed_token_count(rest));
        tokens = rest;
        let (Some(first), Some(last)) = (options.first(), options.last()) else { continue };
        let copies = list.iter().filter(|token| token.bytes == b",").count();
        shared = shared.saturating_add(copies.saturating_mul(last.end() - first.offset));
        if shared > SHARED_OPTIONS_BYTES_MAX {
            return Err((first.offset, SourceErrorKind::SharedOptionsTooLarge));
        }
        if let Some([single]) = list.rsplit(|token| token.bytes == b",").next() {
            out.extend([&text[copied..single.end()], " to "]);
            copied = single.offset;
        }
    }
    Ok(if out.is_empty() { text.into() } else { (out + &text[copied..]).into() })
}

/// Returns the number of tokens in the square-bracketed list at the start of `tokens`, including the brackets, or 0 if there is none.
fn bracketed_token_count(tokens: &[Token]) -> usize {
    let mut depth = 0;
    let is_inside = |token: &&Token| {
        depth += usize::from(token.bytes == b"[");
        let is_inside = depth > 0;
        depth -= usize::from(is_inside && token.bytes == b"]");
        is_inside
    };
    tokens.iter().take_while(is_inside).count()
}
