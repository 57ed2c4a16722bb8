//! A text on its way to the parser, which recurses without a limit in options, copies the name behind `extend` for each field and the
//! options behind `extensions` for each range, and reads no options behind a single number.

use std::borrow::Cow;

use crate::limits::DEPTH_MAX;

/// The bytes of a full name.
pub(super) const NAME_BYTES_MAX: usize = 512;
/// The bytes of options that a file's ranges of extensions share, counted for each range but the first.
const SHARED_BYTES_MAX: usize = 64 << 10;

pub(super) const NO_EDITIONS: &str = "Protobuf editions are not supported: use the syntax proto2 or proto3";

/// A word, a number, a string or one other byte.
#[derive(Clone, Copy)]
struct Token<'a> {
    at: usize,
    bytes: &'a [u8],
}

impl Token<'_> {
    fn end(self) -> usize {
        self.at + self.bytes.len()
    }

    fn is_number(self) -> bool {
        self.bytes[0].is_ascii_digit()
    }
}

/// An error in the text of a .proto file, and its line, which counts from 1.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {cause}")]
pub(super) struct SourceError {
    line: usize,
    cause: TokenError,
}

/// Why a text is rejected before it is parsed.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("{NO_EDITIONS}")]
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
    #[error("ranges of extensions share more than {SHARED_BYTES_MAX} bytes of options")]
    SharedOptionsTooLarge,
}

/// A byte offset in the text, and the error at that offset.
type Fault = (usize, TokenError);

/// Checks a file's text, and returns it as the parser reads it.
pub(super) fn prepare(text: &str) -> Result<Cow<'_, str>, SourceError> {
    let prepared = tokens(text).and_then(|tokens| {
        if let Some(first) = tokens.first().filter(|first| first.bytes == b"edition") {
            return Err((first.at, TokenError::Editions));
        }
        brackets(&tokens, b"{[", DEPTH_MAX)?;
        names(&tokens)?;
        ranges(text, &tokens)
    });
    prepared.map_err(|(at, cause)| SourceError {
        line: 1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count(),
        cause,
    })
}

/// Checks what stands between the braces of an option's value.
pub(super) fn aggregate(text: &str, depth_max: usize) -> Result<(), TokenError> {
    tokens(&format!("{{{text}}}"))
        .and_then(|tokens| brackets(&tokens, b"{[<", depth_max))
        .map_err(|(_, why)| why)
}

/// All but the comments and the white space.
fn tokens(text: &str) -> Result<Vec<Token<'_>>, Fault> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let (mut at, mut tokens) = (0, Vec::new());
    while let Some(rest) = text.as_bytes().get(at..).filter(|rest| !rest.is_empty()) {
        let (length, counts) = match rest {
            [b'/', b'/', ..] | [b'#', ..] => (rest.iter().take_while(|byte| **byte != b'\n').count(), false),
            [b'/', b'*', comment @ ..] => {
                match comment.windows(2).position(|pair| pair == b"*/" || pair == b"/*") {
                    Some(end) if comment[end] == b'*' => (end + 4, false),
                    _ => return Err((at, TokenError::UnterminatedComment)),
                }
            }
            [b'"' | b'\'', ..] => (string_length(rest).ok_or((at, TokenError::UnterminatedString))?, true),
            [b' ' | b'\t'..=b'\r', ..] => (1, false),
            _ => (rest.iter().take_while(|byte| is_word(byte)).count().max(1), true),
        };
        if counts {
            tokens.push(Token { at, bytes: &rest[..length] });
        }
        at += length;
    }
    Ok(tokens)
}

/// The bytes of the string literal that `text` begins with.
fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    while *text.get(at)? != text[0] {
        at += usize::from(text[at] == b'\\');
        text.get(at).filter(|byte| **byte != b'\n')?;
        at += 1;
    }
    Some(at + 1)
}

/// Checks that the brackets that begin with one of `openers` pair up, and nest at most `depth_max` deep.
fn brackets(tokens: &[Token], openers: &[u8], depth_max: usize) -> Result<(), Fault> {
    let mut open = Vec::new();
    for Token { at, bytes } in tokens {
        let opener = match bytes {
            [b'}'] => b'{',
            [b']'] => b'[',
            [b'>'] => b'<',
            [byte] if openers.contains(byte) && open.len() == depth_max => {
                return Err((*at, TokenError::TooDeep { depth_max }));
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
                TokenError::UnmatchedBracket { closer: bytes[0].into(), opener: opener.into() },
            ));
        }
    }
    Ok(())
}

/// Checks the length of each name with its dots.
fn names(tokens: &[Token]) -> Result<(), Fault> {
    let is_word = |token: &Token| token.bytes[0].is_ascii_alphabetic() || token.bytes[0] == b'_';
    let is_dot = |token: &Token| token.bytes == b".";
    for name in tokens.chunk_by(|one, next| is_word(one) && is_dot(next) || is_dot(one) && is_word(next)) {
        // In `extend .a.B`, the keyword and the dot look like the beginning of the name.
        let parts = if name.len() > 2 { &name[2..] } else { &[] };
        let bytes = parts.iter().map(|part| part.bytes.len()).sum::<usize>();
        if bytes > NAME_BYTES_MAX
            || name.iter().any(|part| is_word(part) && part.bytes.len() > NAME_BYTES_MAX)
        {
            return Err((name[0].at, TokenError::NameTooLong));
        }
    }
    Ok(())
}

/// Checks the options that ranges of extensions share, and spells `extensions 5 [` as `extensions 5 to 5 [`.
fn ranges<'a>(text: &'a str, mut tokens: &[Token]) -> Result<Cow<'a, str>, Fault> {
    let (mut out, mut copied, mut shared) = (String::new(), 0, 0_usize);
    while let Some(start) =
        tokens.windows(2).position(|pair| pair[0].bytes == b"extensions" && pair[1].is_number())
    {
        tokens = &tokens[start + 1..];
        let in_list =
            |token: &&Token| token.is_number() || matches!(token.bytes, b"," | b"-" | b"to" | b"max");
        let (list, rest) = tokens.split_at(tokens.iter().take_while(in_list).count());
        let (options, rest) = rest.split_at(bracketed(rest));
        tokens = rest;
        let (Some(first), Some(last)) = (options.first(), options.last()) else { continue };
        let copies = list.iter().filter(|token| token.bytes == b",").count();
        shared = shared.saturating_add(copies.saturating_mul(last.end() - first.at));
        if shared > SHARED_BYTES_MAX {
            return Err((first.at, TokenError::SharedOptionsTooLarge));
        }
        if let Some([single]) = list.rsplit(|token| token.bytes == b",").next() {
            out.extend([&text[copied..single.end()], " to "]);
            copied = single.at;
        }
    }
    Ok(if out.is_empty() { text.into() } else { (out + &text[copied..]).into() })
}

/// The count of the tokens in square brackets that `tokens` begin with, with the brackets.
fn bracketed(tokens: &[Token]) -> usize {
    let mut depth = 0;
    let is_inside = |token: &&Token| {
        depth += usize::from(token.bytes == b"[");
        let is_inside = depth > 0;
        depth -= usize::from(is_inside && token.bytes == b"]");
        is_inside
    };
    tokens.iter().take_while(is_inside).count()
}
