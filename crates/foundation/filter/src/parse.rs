//! Parses a condition by recursive descent over its tokens.
//!
//! ```text
//! disjunction = conjunction { OR conjunction }
//! conjunction = operand { AND operand }
//! operand     = NOT operand | "(" disjunction ")" | field comparison
//! comparison  = ( "=" | "==" | "<>" | "!=" ) literal
//!             | [ NOT ] IN "(" literal { "," literal } ")"
//!             | [ NOT ] LIKE literal
//!             | IS [ NOT ] NULL | NOT NULL
//! field       = KEY | VALUE | HEADER "." name
//! literal     = string | number
//! ```
//!
//! Invariant: the grammar is released. It may be extended, but no accepted text may change its meaning.

use crate::{
    FilterError, TEXT_BYTES_MAX,
    condition::Condition,
    field::Field,
    like::PATTERN_BYTES_MAX,
    predicate::{ExactString, Predicate},
    token::{Token, TokenKind, tokenize},
};

/// The deepest nesting of parentheses and NOT. It bounds the stack of parsing and of evaluation.
const NESTING_DEPTH_MAX: usize = 20;

pub(crate) fn condition(text: &str) -> Result<Condition, FilterError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(FilterError(format!("the condition has more than {TEXT_BYTES_MAX} bytes")));
    }
    let mut parser = Parser { text, tokens: &tokenize(text)? };
    let condition = parser.disjunction(0)?;
    match parser.peek().kind {
        TokenKind::End => Ok(condition),
        _ => Err(parser.expected_error("AND, OR or the end of the condition")),
    }
}

struct Parser<'a> {
    text: &'a str,
    /// The unread tokens. Never empty, because [`TokenKind::End`] is not consumed.
    tokens: &'a [Token<'a>],
}

impl<'a> Parser<'a> {
    fn disjunction(&mut self, depth: usize) -> Result<Condition, FilterError> {
        let operands = self.separated_list("or", |parser| parser.conjunction(depth))?;
        Ok(combine_operands(operands, Condition::Any))
    }

    fn conjunction(&mut self, depth: usize) -> Result<Condition, FilterError> {
        let operands = self.separated_list("and", |parser| parser.operand(depth))?;
        Ok(combine_operands(operands, Condition::All))
    }

    fn operand(&mut self, depth: usize) -> Result<Condition, FilterError> {
        let token = self.peek();
        if depth == NESTING_DEPTH_MAX && (token.is("not") || token.is("(")) {
            let cause = format!("parentheses and NOT are nested more than {NESTING_DEPTH_MAX} deep");
            return Err(self.error(token, &cause));
        }
        if self.accept("not") {
            Ok(Condition::Not(Box::new(self.operand(depth + 1)?)))
        } else if self.accept("(") {
            let inner = self.disjunction(depth + 1)?;
            self.expect(")", "AND, OR or a closing parenthesis")?;
            Ok(inner)
        } else {
            let field = self.field()?;
            let (negated, predicate) = self.comparison(&field)?;
            let condition = Condition::Is(field, Box::new(predicate));
            Ok(if negated { Condition::Not(Box::new(condition)) } else { condition })
        }
    }

    /// Returns whether the predicate is negated, and the predicate.
    fn comparison(&mut self, field: &Field) -> Result<(bool, Predicate), FilterError> {
        let exact = |parser: &mut Self| Ok(ExactString::new(field, &parser.literal()?));
        if self.accept("=") || self.accept("==") {
            return Ok((false, Predicate::OneOf(vec![exact(self)?])));
        }
        if self.accept("<>") || self.accept("!=") {
            return Ok((true, Predicate::OneOf(vec![exact(self)?])));
        }
        if self.accept("is") {
            let negated = self.accept("not");
            self.expect("null", if negated { "NULL" } else { "NULL or NOT NULL" })?;
            return Ok((negated, Predicate::Null));
        }
        let negated = self.accept("not");
        let predicate = if self.accept("in") {
            self.expect("(", "a list in parentheses")?;
            let list = self.separated_list(",", exact)?;
            self.expect(")", "a comma or a closing parenthesis")?;
            Predicate::OneOf(list)
        } else if self.accept("like") {
            let token = self.peek();
            Predicate::like(&self.literal()?).ok_or_else(|| {
                self.error(token, &format!("a pattern has more than {PATTERN_BYTES_MAX} bytes"))
            })?
        } else if negated {
            self.expect("null", "IN, LIKE or NULL")?;
            Predicate::Null
        } else {
            return Err(self.expected_error("=, <>, IN, LIKE or IS NULL"));
        };
        Ok((negated, predicate))
    }

    fn field(&mut self) -> Result<Field, FilterError> {
        let token = self.take(&[TokenKind::Word, TokenKind::QuotedIdentifier], "a record field")?;
        match token.value().to_ascii_lowercase().as_str() {
            "key" => Ok(Field::Key),
            "value" => Ok(Field::Value),
            "header" if self.accept(".") => {
                let kinds =
                    [TokenKind::Word, TokenKind::QuotedIdentifier, TokenKind::String, TokenKind::Placeholder];
                Ok(Field::Header(self.take(&kinds, "the name of a header")?.value()))
            }
            _ => {
                let fields = "key, value, header.NAME or header.\"NAME\"";
                Err(self.error(token, &format!("{} is not a record field: use {fields}", token.source)))
            }
        }
    }

    /// Returns the text of a string, or a number as it is written.
    fn literal(&mut self) -> Result<String, FilterError> {
        let token = self.peek();
        if matches!(token.kind, TokenKind::Word | TokenKind::QuotedIdentifier) {
            return Err(self.error(token, &format!("{} is not a string in single quotes", token.source)));
        }
        Ok(self.take(&[TokenKind::String, TokenKind::Number], "a string in single quotes")?.value())
    }

    /// Parses one item or more, with `separator` between them.
    fn separated_list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Result<T, FilterError>,
    ) -> Result<Vec<T>, FilterError> {
        let mut items = vec![item(self)?];
        while self.accept(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn peek(&self) -> Token<'a> {
        self.tokens[0]
    }

    /// Consumes the next token if it is this keyword or symbol.
    fn accept(&mut self, spelling: &str) -> bool {
        let found = self.peek().is(spelling);
        if found {
            self.tokens = &self.tokens[1..];
        }
        found
    }

    /// Consumes the next token, which must be this keyword or symbol.
    fn expect(&mut self, spelling: &str, description: &str) -> Result<(), FilterError> {
        if self.accept(spelling) { Ok(()) } else { Err(self.expected_error(description)) }
    }

    /// Consumes the next token, which must be of one of these kinds.
    fn take(&mut self, kinds: &[TokenKind], description: &str) -> Result<Token<'a>, FilterError> {
        let token = self.peek();
        if !kinds.contains(&token.kind) {
            return Err(self.expected_error(description));
        }
        self.tokens = &self.tokens[1..];
        Ok(token)
    }

    fn expected_error(&self, description: &str) -> FilterError {
        let token = self.peek();
        let cause = match token.kind {
            TokenKind::End => format!("expected {description}, but the condition ends"),
            _ => format!("expected {description}, but found {}", token.source),
        };
        self.error(token, &cause)
    }

    fn error(&self, token: Token<'_>, cause: &str) -> FilterError {
        FilterError::at(self.text, token.source, cause)
    }
}

/// Joins several operands with `operator`, or returns a single operand unchanged.
fn combine_operands(mut operands: Vec<Condition>, operator: fn(Vec<Condition>) -> Condition) -> Condition {
    if operands.len() == 1 { operands.remove(0) } else { operator(operands) }
}

#[cfg(test)]
mod tests;
