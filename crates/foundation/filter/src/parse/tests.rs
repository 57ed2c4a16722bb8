//! Tests of the released syntax, its limits and its error messages.

use super::*;

fn condition(text: &str) -> Result<Condition, FilterError> {
    filter(text).map(|filter| filter.condition)
}

fn parse(text: &str) -> Condition {
    condition(text).unwrap_or_else(|error| panic!("{text:?}: {error}"))
}

fn refusal(text: &str) -> String {
    condition(text).expect_err(text).cause
}

fn equals(field: Field, text: &str) -> Condition {
    let predicate = Predicate::OneOf(vec![ExactString::new(&field, text)]);
    Condition::Is(field, Box::new(predicate))
}

#[test]
fn literals_stand_for_their_text() {
    let quoted =
        [("''", ""), ("''''", "'"), ("'''a'''", "'a'"), (r"'\n\'", r"\n\"), ("'--/*é\n'", "--/*é\n")];
    let numbers = ["007", "1.", ".5", "1.50", "1E+5", "1.e-5"].map(|number| (number, number));
    for (literal, text) in quoted.into_iter().chain(numbers).chain([("5L", "5"), ("-1", "-1")]) {
        assert_eq!(parse(&format!("key = {literal}")), equals(Field::Key, text), "{literal}");
    }
}

#[test]
fn header_names_keep_their_spelling() {
    let quoted = [(r#""a""b""#, "a\"b"), ("`a``b`", "a`b"), ("'a''b'", "a'b"), (r#""""#, "")];
    let plain =
        ["Region", "_x", "e1", "größe", "a$#@", "null", "not", "$", "$1", "?", "?1", "#a", "#'", "@a", "@@>"];
    for (spelling, name) in quoted.into_iter().chain(plain.map(|name| (name, name))) {
        let expected = equals(Field::Header(name.to_owned()), "a");
        assert_eq!(parse(&format!("header.{spelling} = 'a'")), expected, "{spelling}");
    }
}

#[test]
fn alternative_spellings_are_equivalent() {
    for (text, canonical) in [
        ("KEY == 'a'", "key = 'a'"),
        ("key != 'a'", "not key = 'a'"),
        ("key <> 'a'", "not key = 'a'"),
        ("key Not In ('a')", "not key = 'a'"),
        ("key not like'a'", "not key like 'a'"),
        ("key like 1", "key like '1'"),
        ("key not null", "not key is null"),
        ("key is not null", "not key is null"),
        ("\"Key\"=1or`VALUE`=2.and\"header\" . a=3", "key = '1' or value = '2.' and header.a = '3'"),
        ("\u{a0}key\u{3000}=\u{b}\r\n'a'\u{2028}", "key = 'a'"),
        ("key -- x\r= 'b'\n= 'a' --", "key = 'a'"),
        ("key/* ' /* nested */ */=/*/ */'a'", "key = 'a'"),
        ("key = 1 /*!50110 or key = 2 -- x */ or key = 3", "key = 1 or key = 2 or key = 3"),
        ("key = 1 /*! /*! or key = 2 */ */", "key = 1"),
        ("header ._a = 1", "header._a = 1"),
        ("((key = 'a'))", "key = 'a'"),
    ] {
        assert_eq!(parse(text), parse(canonical), "{text:?}");
    }
}

#[test]
fn not_binds_tighter_than_and_which_binds_tighter_than_or() {
    let key = |text| equals(Field::Key, text);
    let conjunction = Condition::All(vec![Condition::Not(Box::new(key("2"))), key("3")]);
    let expected = Condition::Any(vec![key("1"), conjunction, key("4")]);
    assert_eq!(parse("key = 1 or not key = 2 and key = 3 or key = 4"), expected);
}

#[test]
fn refusals_name_the_cause_and_the_position() {
    for (text, cause, position) in [
        (" ", "expected a record field, but the condition ends", 2),
        ("'a' = key", "expected a record field, but found 'a'", 1),
        ("\u{212a}ey = 1", "\u{212a}ey is not a record field: use key, value, value.NAME or header.NAME", 1),
        ("header.* = 1", "expected the name of a header, but found *", 8),
        ("header.x-y = 1", "expected =, <>, <, >, IN, LIKE or IS NULL, but found -", 9),
        ("key lıke 'a'", "expected =, <>, <, >, IN, LIKE or IS NULL, but found lıke", 5),
        ("(key) = 1", "expected =, <>, <, >, IN, LIKE or IS NULL, but found )", 5),
        ("key not between 1 and 2", "expected IN, LIKE or NULL, but found between", 9),
        ("key is true", "expected NULL or NOT NULL, but found true", 8),
        ("key = \"a\"", "\"a\" is not a string in single quotes", 7),
        ("key = null", "null is not a string in single quotes", 7),
        ("key = -'a'", "expected a number, but found 'a'", 8),
        ("key = true", "true is not a string in single quotes", 7),
        ("value. = 1", "expected the name of a field, but found =", 8),
        ("value.a[-1] = 1", "expected an index from 0 up, or a name in quotes, but found -", 9),
        ("value.a[0 = 1", "expected a closing bracket, but found =", 11),
        (
            "value.a.0 = 1",
            "an index needs brackets, as in [0], and a name that starts with a digit needs double quotes",
            8,
        ),
        ("text(header) = 1", "expected key or value, but found header", 6),
        ("[fast] key = 1", "expected the option [decoded], [undecodable=skip] or [context=NAME]", 2),
        ("[context=a][context=b] key = 1", "the condition has two different schema contexts", 13),
        ("[decoded] key", "expected =, <>, <, >, IN, LIKE or IS NULL, but the condition ends", 14),
        ("key in 'a'", "expected a list in parentheses, but found 'a'", 8),
        ("key in ()", "expected a string in single quotes, but found )", 9),
        ("key in (1,)", "expected a string in single quotes, but found )", 11),
        ("key in (1 2)", "expected a comma or a closing parenthesis, but found 2", 11),
        ("(key = 1", "expected AND, OR or a closing parenthesis, but the condition ends", 9),
        ("key = 'é' 'b'", "expected AND, OR or the end of the condition, but found 'b'", 11),
        ("key = 0x1f", "expected AND, OR or the end of the condition, but found x1f", 8),
        ("key like 'a' escape '!'", "expected AND, OR or the end of the condition, but found escape", 14),
        ("key = 'a''", "the string has no closing quote", 7),
        ("key = /*!'a*/'", "the string has no closing quote", 10),
        ("header.\"a = 1", "the name has no closing quote", 8),
        ("key = 1 /* /* */", "the comment has no closing */", 9),
    ] {
        assert_eq!(refusal(text), format!("{cause} (at character {position})"), "{text:?}");
    }
}

#[test]
fn limits_are_exact() {
    let check = |text: fn(usize) -> String, limit: usize, message: &str| {
        condition(&text(limit)).unwrap();
        assert_eq!(refusal(&text(limit + 1)), message);
    };
    let nested = "parentheses and NOT are nested more than 20 deep";
    check(|n| format!("{}key=1{}", "(".repeat(n), ")".repeat(n)), 20, &format!("{nested} (at character 21)"));
    check(|n| format!("{}key=1", "not ".repeat(n)), 20, &format!("{nested} (at character 81)"));
    check(
        |n| format!("key like '{}'", "a".repeat(n)),
        256,
        "a pattern has more than 256 bytes (at character 10)",
    );
    check(|n| format!("key='{}'", "a".repeat(n - 6)), 4096, "the condition has more than 4096 bytes");
    let tokens = "the condition has more than 200 tokens (at character 212)";
    check(|n| format!("{}key in (1{})", "not ".repeat(n - 199), ",1".repeat(97)), 200, tokens);
}

#[test]
fn deep_nesting_is_refused_without_recursion() {
    assert!(refusal(&"(".repeat(4096)).starts_with("the condition has more than 200 tokens"));
    assert!(refusal(&"/*!".repeat(1365)).starts_with("the comment has no closing */"));
    assert_eq!(parse(&format!("{}{}key=1", "/*! ".repeat(500), " */".repeat(500))), equals(Field::Key, "1"));
}
