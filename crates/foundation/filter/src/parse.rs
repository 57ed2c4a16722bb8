//! Parses a condition by recursive descent over its tokens.
//!
//! ```text
//! filter      = { "[" option "]" } disjunction
//! disjunction = conjunction { OR conjunction }
//! conjunction = operand { AND operand }
//! operand     = NOT operand | "(" disjunction ")" | field comparison
//! comparison  = ( "=" | "==" | "<>" | "!=" | "<" | "<=" | ">" | ">=" ) literal
//!             | [ NOT ] IN "(" literal { "," literal } ")"
//!             | [ NOT ] LIKE literal
//!             | IS [ NOT ] NULL | NOT NULL
//! field       = ( KEY | VALUE ) { step } | TEXT "(" ( KEY | VALUE ) ")" | HEADER "." name
//! step        = "." name | "[" ( index | string ) "]"
//! literal     = string | [ "-" ] number | TRUE | FALSE
//! ```
//!
//! Invariant: the grammar is released. It may be extended, but no accepted text may change its meaning.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use crate::{
    Filter, FilterError, TEXT_BYTES_MAX,
    comparison::{Comparison, Literal},
    condition::Condition,
    decoded::{DecodedField, Projection, Side},
    field::Field,
    like::PATTERN_BYTES_MAX,
    options::{Options, split_options},
    path::{PathStep, ROOT},
    predicate::{ExactString, Predicate},
    token::{Token, TokenKind, tokenize},
};

/// The deepest nesting of parentheses and NOT. It bounds the stack of parsing and of evaluation.
const NESTING_DEPTH_MAX: usize = 20;

/// The operators that order a field and a literal, each with the orderings that it accepts.
const ORDER_OPERATORS: [(&str, &[Ordering]); 4] =
    [("<", &[Less]), ("<=", &[Less, Equal]), (">", &[Greater]), (">=", &[Greater, Equal])];

/// The tokens that can name a header, or a member of a JSON object.
const NAME_KINDS: [TokenKind; 4] =
    [TokenKind::Word, TokenKind::QuotedIdentifier, TokenKind::String, TokenKind::Placeholder];

pub(crate) fn filter(text: &str) -> Result<Filter, FilterError> {
    let (options, condition) = split_options(text)?;
    if condition.len() > TEXT_BYTES_MAX {
        return Err(FilterError::new(format!("the condition has more than {TEXT_BYTES_MAX} bytes")));
    }
    let tokens = &tokenize(text, condition)?;
    let mut parser = Parser { text, tokens, options, projections: Default::default() };
    let condition = parser.disjunction(0)?;
    if parser.peek().kind != TokenKind::End {
        return Err(parser.expected_error("AND, OR or the end of the condition"));
    }
    let Parser { options, projections, .. } = parser;
    Ok(Filter { text: text.to_owned(), condition, projections: Box::new(projections), options })
}

struct Parser<'a> {
    text: &'a str,
    /// The unread tokens. Never empty, because [`TokenKind::End`] is not consumed.
    tokens: &'a [Token<'a>],
    options: Options,
    /// The decoded fields read so far, by [`Side`].
    projections: [Projection; 2],
}

/// The text of a string, or a number as it is written.
struct WrittenLiteral {
    text: String,
    is_number: bool,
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
            let condition = self.test_of_field(field, predicate);
            Ok(if negated { Condition::Not(Box::new(condition)) } else { condition })
        }
    }

    /// Builds the condition that tests a field. With the option `[decoded]`, a pattern may match the stored or the decoded text.
    fn test_of_field(&mut self, field: Field, predicate: Predicate) -> Condition {
        let side = match (&field, &predicate) {
            (Field::Key, Predicate::Like(_)) if self.options.likes_decoded_text => Side::Key,
            (Field::Value, Predicate::Like(_)) if self.options.likes_decoded_text => Side::Value,
            _ => return Condition::Is(field, Box::new(predicate)),
        };
        let fields = [field, self.decoded_text(side)];
        Condition::Any(fields.map(|field| Condition::Is(field, Box::new(predicate.clone()))).into())
    }

    /// Returns whether the predicate is negated, and the predicate.
    fn comparison(&mut self, field: &Field) -> Result<(bool, Predicate), FilterError> {
        let literal = |parser: &mut Self| parser.literal(matches!(field, Field::Decoded(_)));
        if self.accept("=") || self.accept("==") {
            return Ok((false, one_of(field, &[literal(self)?])));
        }
        if self.accept("<>") || self.accept("!=") {
            return Ok((true, one_of(field, &[literal(self)?])));
        }
        if let Some((_, accepted)) = ORDER_OPERATORS.into_iter().find(|(operator, _)| self.accept(operator)) {
            return Ok((false, compare(accepted, &[literal(self)?])));
        }
        if self.accept("is") {
            let negated = self.accept("not");
            self.expect("null", if negated { "NULL" } else { "NULL or NOT NULL" })?;
            return Ok((negated, Predicate::Null));
        }
        let negated = self.accept("not");
        let predicate = if self.accept("in") {
            self.expect("(", "a list in parentheses")?;
            let list = self.separated_list(",", literal)?;
            self.expect(")", "a comma or a closing parenthesis")?;
            one_of(field, &list)
        } else if self.accept("like") {
            let token = self.peek();
            Predicate::like(&self.literal(false)?.text).ok_or_else(|| {
                self.error(token, &format!("a pattern has more than {PATTERN_BYTES_MAX} bytes"))
            })?
        } else if negated {
            self.expect("null", "IN, LIKE or NULL")?;
            Predicate::Null
        } else {
            return Err(self.expected_error("=, <>, <, >, IN, LIKE or IS NULL"));
        };
        Ok((negated, predicate))
    }

    fn field(&mut self) -> Result<Field, FilterError> {
        let token = self.take(&[TokenKind::Word, TokenKind::QuotedIdentifier], "a record field")?;
        match token.value().to_ascii_lowercase().as_str() {
            "key" => Ok(self.path(Side::Key)?.unwrap_or(Field::Key)),
            "value" => Ok(self.path(Side::Value)?.unwrap_or(Field::Value)),
            "header" if self.accept(".") => {
                Ok(Field::Header(self.take(&NAME_KINDS, "the name of a header")?.value()))
            }
            "text" if self.accept("(") => {
                let side = if self.accept("key") { Side::Key } else { Side::Value };
                if side == Side::Value {
                    self.expect("value", "key or value")?;
                }
                self.expect(")", "a closing parenthesis")?;
                Ok(self.decoded_text(side))
            }
            _ => {
                let fields = "key, value, value.NAME or header.NAME";
                Err(self.error(token, &format!("{} is not a record field: use {fields}", token.source)))
            }
        }
    }

    fn decoded_text(&mut self, side: Side) -> Field {
        self.projections[side as usize].needs_text = true;
        Field::Decoded(DecodedField { side, path: ROOT })
    }

    /// Reads the steps after `key` or `value`. Returns `None` if there are none.
    fn path(&mut self, side: Side) -> Result<Option<Field>, FilterError> {
        let mut path = ROOT;
        while let Some(step) = self.path_step()? {
            path = self.projections[side as usize].paths.extend(path, step);
        }
        Ok((path != ROOT).then_some(Field::Decoded(DecodedField { side, path })))
    }

    fn path_step(&mut self) -> Result<Option<PathStep>, FilterError> {
        if self.accept(".") {
            return Ok(Some(PathStep::Member(self.take(&NAME_KINDS, "the name of a field")?.value())));
        }
        let token = self.peek();
        if token.kind == TokenKind::Number && token.source.starts_with('.') {
            let cause =
                "an index needs brackets, as in [0], and a name that starts with a digit needs double quotes";
            return Err(self.error(token, cause));
        }
        if !self.accept("[") {
            return Ok(None);
        }
        let token = self.peek();
        let step = match (token.kind, token.source.parse()) {
            (TokenKind::Number, Ok(index)) => PathStep::Element(index),
            (TokenKind::String | TokenKind::QuotedIdentifier, _) => PathStep::Member(token.value()),
            _ => return Err(self.expected_error("an index from 0 up, or a name in quotes")),
        };
        self.tokens = &self.tokens[1..];
        self.expect("]", "a closing bracket")?;
        Ok(Some(step))
    }

    /// Reads a literal. A boolean stands for its JSON text.
    fn literal(&mut self, allows_booleans: bool) -> Result<WrittenLiteral, FilterError> {
        if allows_booleans && let Some(boolean) = ["true", "false"].into_iter().find(|word| self.accept(word))
        {
            return Ok(WrittenLiteral { text: boolean.to_owned(), is_number: false });
        }
        if self.accept("-") {
            let text = format!("-{}", self.take(&[TokenKind::Number], "a number")?.value());
            return Ok(WrittenLiteral { text, is_number: true });
        }
        let token = self.peek();
        if matches!(token.kind, TokenKind::Word | TokenKind::QuotedIdentifier) {
            return Err(self.error(token, &format!("{} is not a string in single quotes", token.source)));
        }
        let text = self.take(&[TokenKind::String, TokenKind::Number], "a string in single quotes")?.value();
        Ok(WrittenLiteral { text, is_number: token.kind == TokenKind::Number })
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

/// Builds the predicate of `=` and `IN`. A stored field must have exactly the written text, even if that is a number.
fn one_of(field: &Field, literals: &[WrittenLiteral]) -> Predicate {
    match field {
        Field::Decoded(_) => compare(&[Equal], literals),
        _ => {
            Predicate::OneOf(literals.iter().map(|literal| ExactString::new(field, &literal.text)).collect())
        }
    }
}

fn compare(accepted: &'static [Ordering], literals: &[WrittenLiteral]) -> Predicate {
    let literals = literals.iter().map(|literal| Literal::new(&literal.text, literal.is_number)).collect();
    Predicate::Compare(Comparison { accepted, literals })
}

/// Joins several operands with `operator`, or returns a single operand unchanged.
fn combine_operands(mut operands: Vec<Condition>, operator: fn(Vec<Condition>) -> Condition) -> Condition {
    if operands.len() == 1 { operands.remove(0) } else { operator(operands) }
}

#[cfg(test)]
mod tests;
