//! Removes the schema `pg_catalog` from the names of operators, functions and types, before a statement is parsed. Drivers write it so
//! that a user's objects can't hide the built-in ones. Only without it does the parser know `text` as a type, or `unnest` as a keyword.

use datafusion::sql::sqlparser::{
    dialect::GenericDialect,
    tokenizer::{Location, Token, Tokenizer},
};

/// The operators that are unqualified. `OPERATOR(…)` gives all operators one precedence, so arithmetic would change its meaning.
const OPERATORS: [&str; 16] =
    ["=", "<>", "!=", "<", "<=", ">", ">=", "~", "~*", "!~", "!~*", "~~", "~~*", "!~~", "!~~*", "||"];

/// Returns the text without those qualifiers, or `None` if it can't be split into tokens.
pub(super) fn strip(text: &str) -> Option<String> {
    let tokens = tokens(text)?;
    let is_word = |token: &Token, known: &str| matches!(token, Token::Word(word) if word.value.eq_ignore_ascii_case(known));
    let (mut result, mut copied) = (String::new(), 0);
    for at in (0..tokens.len()).filter(|at| is_word(&tokens[*at].1, "pg_catalog")) {
        let (range, replacement) = match (&tokens[..at], &tokens[at + 1..]) {
            (
                [.., (start, keyword), (_, Token::LParen)],
                [(_, Token::Period), (_, operator), (end, Token::RParen), ..],
            ) if is_word(keyword, "operator") && OPERATORS.contains(&&*operator.to_string()) => {
                (*start..end + 1, format!(" {operator} "))
            }
            (_, [(_, Token::Period), (name, _), (_, Token::LParen), ..]) => {
                (tokens[at].0..*name, String::new())
            }
            ([.., (_, before)], [(_, Token::Period), (name, _), ..])
                if *before == Token::DoubleColon || is_word(before, "as") =>
            {
                (tokens[at].0..*name, String::new())
            }
            _ => continue,
        };
        result.extend([text.get(copied..range.start)?, &replacement]);
        copied = range.end;
    }
    Some(result + &text[copied..])
}

/// Returns the tokens except white space and comments, each with its starting byte offset.
fn tokens(text: &str) -> Option<Vec<(usize, Token)>> {
    let (mut characters, mut at, mut tokens) = (text.char_indices(), Location::new(1, 1), Vec::new());
    for token in Tokenizer::new(&GenericDialect {}, text).tokenize_with_location().ok()? {
        while at < token.span.start {
            at = if characters.next()?.1 == '\n' {
                Location::new(at.line + 1, 1)
            } else {
                Location::new(at.line, at.column + 1)
            };
        }
        if !matches!(token.token, Token::Whitespace(_)) {
            tokens.push((characters.offset(), token.token));
        }
    }
    Some(tokens)
}

#[cfg(test)]
#[test]
fn tables_and_texts_keep_their_qualifiers() {
    let text = "SELECT 'ä pg_catalog.f(',\npg_catalog.f(a::pg_catalog.text) FROM pg_catalog.pg_am WHERE a OPERATOR(pg_catalog.~) b";
    assert_eq!(
        strip(text).unwrap(),
        "SELECT 'ä pg_catalog.f(',\nf(a::text) FROM pg_catalog.pg_am WHERE a  ~  b"
    );
}
