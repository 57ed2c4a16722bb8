//! SQL's patterns on bytes: `%` is any text, `_` one character, and a backslash takes both by their word.
//!
//! The time is bounded by the pattern's length for each byte, and patterns are short. The regex crate would need its largest features for as much.

/// The longest pattern, in parts.
pub(crate) const PARTS_MAX: usize = 256;

/// A pattern.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(PartialEq))]
pub(crate) struct Like(Vec<Part>);

#[derive(Debug, Clone, Copy)]
#[cfg_attr(test, derive(PartialEq))]
enum Part {
    Any,
    One,
    Byte(u8),
}

impl Like {
    /// None if it is too long. Also gives the longest text that each match contains.
    pub(crate) fn new(pattern: &str) -> Option<(Self, Vec<u8>)> {
        let (mut parts, mut literal, mut longest) = (Vec::new(), Vec::new(), Vec::new());
        let mut bytes = pattern.bytes();
        while let Some(byte) = bytes.next() {
            let part = match byte {
                b'%' => Part::Any,
                b'_' => Part::One,
                b'\\' => Part::Byte(bytes.next().unwrap_or(b'\\')),
                byte => Part::Byte(byte),
            };
            match part {
                Part::Byte(byte) => literal.push(byte),
                _ => literal.clear(),
            }
            if literal.len() > longest.len() {
                longest.clone_from(&literal);
            }
            parts.push(part);
        }
        (parts.len() <= PARTS_MAX).then_some((Self(parts), longest))
    }

    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        let (mut part, mut at) = (0, 0);
        // The part after the last `%`, and where it was tried last.
        let mut again = None;
        loop {
            let fits = match self.0.get(part) {
                Some(Part::Any) => {
                    again = Some((part + 1, at));
                    Some(0)
                }
                Some(Part::One) if at < text.len() => Some(character_bytes(&text[at..])),
                Some(Part::Byte(byte)) if text.get(at) == Some(byte) => Some(1),
                None if at == text.len() => return true,
                _ => None,
            };
            match (fits, again) {
                (Some(bytes), _) => (part, at) = (part + 1, at + bytes),
                (None, Some((after, tried))) if tried < text.len() => {
                    (part, at) = (after, tried + character_bytes(&text[tried..]));
                    again = Some((part, at));
                }
                _ => return false,
            }
        }
    }
}

/// How many bytes the first character has. A byte that begins none counts as one.
fn character_bytes(text: &[u8]) -> usize {
    let continues = |byte: &&u8| **byte & 0b1100_0000 == 0b1000_0000;
    let is_ascii = text[0] < 0x80;
    if is_ascii { 1 } else { 1 + text[1..].iter().take(3).take_while(continues).count() }
}

#[cfg(test)]
#[test]
fn patterns() {
    let check = |pattern: &str, text: &str, expected: bool| {
        let (like, literal) = Like::new(pattern).unwrap();
        assert_eq!(like.matches(text.as_bytes()), expected, "{pattern} {text}");
        let has_literal = memchr::memmem::find(text.as_bytes(), &literal).is_some();
        assert!(has_literal || !expected, "{pattern} {text}");
    };
    check("", "", true);
    check("", "a", false);
    check("%", "", true);
    check("a%", "ab", true);
    check("%b", "abab", true);
    check("%ab%c", "xabyabzc", true);
    check("%ab%c", "xabyabz", false);
    check("_", "ß", true);
    check("__", "ß", false);
    check("%_ß", "aßß", true);
    check("a\\%", "a%", true);
    check("a\\%", "ab", false);
    check("%a_a%", "aab_aca", true);
    assert!(Like::new(&"_".repeat(257)).is_none());
}
