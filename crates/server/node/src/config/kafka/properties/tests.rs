//! Tests that parsing matches Java 17's `java.util.Properties`, followed by Kafka's trimming.

use super::*;

const CASES: &[(&str, &[(&str, &str)])] = &[
    ("a=b\nc:d\ne f\ng\th\ni\x0cj", &[("a", "b"), ("c", "d"), ("e", "f"), ("g", "h"), ("i", "j")]),
    ("  a  =  b c  \nd : = e\nf==g\nh\n=i", &[("a", "b c"), ("d", "= e"), ("f", "=g"), ("h", ""), ("", "i")]),
    ("a=1\rb=2\r\nc=3\n\ra=4", &[("a", "1"), ("b", "2"), ("c", "3"), ("a", "4")]),
    ("#a=1\n !b=2\nc=3 # no comment", &[("c", "3 # no comment")]),
    ("# C:\\users\\me\\\na=1", &[("a", "1")]),
    ("a=b\\\n   c\\\r\n\td\\\r#e", &[("a", "bcd#e")]),
    ("a\\\n b=c\\\n\nd=e", &[("ab", "c"), ("d", "e")]),
    ("\\\n#a=b\\\nc=d\\\n\\\n#e", &[("c", "d#e")]),
    ("a=b\\", &[("a", "b")]),
    ("a=b\\\r", &[("a", "b")]),
    ("a=b\\\\\nc=d\\\\\\\n e", &[("a", "b\\"), ("c", "d\\e")]),
    ("a=b\\ \nc=d", &[("a", "b"), ("c", "d")]),
    (r"a\=b\:c\ d=\w\\w\#x\ty\nz", &[("a=b:c d", "w\\w#x\ty\nz")]),
    (r"\u0061=\u00e4\uD83D\uDE00\\u0041\u005cn", &[("a", "ä😀\\u0041\\n")]),
    (r"a\u003db=c", &[("a=b", "c")]),
    ("a=\\uD83D\\\n  \\uDE\\\n  00", &[("a", "😀")]),
    ("\u{a0}a=\u{a0}b\\\n\u{a0}c\u{85}", &[("\u{a0}a", "\u{a0}b\u{a0}c\u{85}")]),
    ("a=\"b\"", &[("a", "\"b\"")]),
];

#[test]
fn files_are_read_as_by_java() {
    for (text, expected) in CASES {
        let all = read(Path::new("f"), text);
        let got: Vec<_> = all.iter().map(|one| (&*one.key, &*one.value)).collect();
        assert_eq!(got, *expected, "{text:?}");
    }
}

#[test]
fn settings_record_their_first_line() {
    let all = read(Path::new("f"), "\u{feff}a=1\r\n\r\n#\rb=2\\\n 3\nc");
    let got: Vec<_> = all.iter().map(|one| format!("{} {}", one.key, one.source)).collect();
    assert_eq!(got, ["a f, line 1", "b f, line 4", "c f, line 6"]);
}

#[test]
fn malformed_escapes_are_marked() {
    for bad in [r"\u", r"\u12", r"\u+123", r"C:\users", r"\uD83D", r"\uDE00\uD83D", "\x000041"] {
        assert!(
            read(Path::new("f"), &format!("a={bad}"))[0].value.contains(MALFORMED_ESCAPE_MARKER),
            "{bad}"
        );
    }
}

#[test]
fn variables_resolve_escapes_but_not_line_syntax() {
    assert_eq!(unescape(" #a\n  b\\\nc\\u00e4\\\\\\"), " #a\n  b\ncä\\");
}

#[test]
fn security_variables_beyond_ascii_need_escapes() {
    assert!(unescape_variable("super.users", "User:ä").contains(MALFORMED_ESCAPE_MARKER));
    assert_eq!(unescape_variable("super.users", r"User:\u00e4"), "User:ä");
    assert_eq!(unescape_variable("ssl.keystore.location", "/ä"), "/ä");
}
