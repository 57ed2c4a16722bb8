//! The released parser, which is built on sqlparser: the reference of the differential test.

use sqlparser::{
    ast::{BinaryOperator, Expr, UnaryOperator, Value},
    dialect::GenericDialect,
    parser::{Parser, ParserError},
    tokenizer::{Token, Tokenizer},
};

use crate::{
    FilterError, TEXT_BYTES_MAX,
    condition::Condition,
    field::Field,
    like::PARTS_MAX,
    predicate::{Exact, Predicate},
};

/// Words and signs: `a = b = c` is as deep as it is long, and is read and dropped part by part.
const TOKENS_MAX: usize = 200;
/// Parentheses in parentheses.
pub(super) const DEPTH_MAX: usize = 20;

pub(super) fn condition(text: &str, depth_max: usize) -> Result<Condition, FilterError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(FilterError(format!("the condition has more than {TEXT_BYTES_MAX} bytes")));
    }
    let tokens = Tokenizer::new(&GenericDialect {}, text).tokenize();
    let tokens = tokens.map_err(|error| FilterError(error.to_string()))?;
    if tokens.iter().filter(|token| !matches!(token, Token::Whitespace(_))).count() > TOKENS_MAX {
        return Err(FilterError(format!("the condition has more than {TOKENS_MAX} tokens")));
    }
    let parsed = || {
        let parser = Parser::new(&GenericDialect {}).with_recursion_limit(depth_max);
        let mut parser = parser.with_tokens(tokens);
        let expression = parser.parse_expr()?;
        parser.expect_token(&Token::EOF).map(|_| expression)
    };
    let expression = parsed().map_err(|error| match error {
        ParserError::TokenizerError(why) | ParserError::ParserError(why) => FilterError(why),
        ParserError::RecursionLimitExceeded => FilterError("there are too many parentheses".to_owned()),
    })?;
    read(&expression)
}

fn read(expression: &Expr) -> Result<Condition, FilterError> {
    let not = |negated: bool, condition| match negated {
        true => Condition::Not(Box::new(condition)),
        false => condition,
    };
    Ok(match expression {
        Expr::Nested(inside) => read(inside)?,
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => not(true, read(expr)?),
        Expr::BinaryOp { op: op @ BinaryOperator::And, .. } => Condition::All(chain(expression, op)?),
        Expr::BinaryOp { op: op @ BinaryOperator::Or, .. } => Condition::Any(chain(expression, op)?),
        Expr::BinaryOp { left, op: op @ (BinaryOperator::Eq | BinaryOperator::NotEq), right } => {
            not(*op == BinaryOperator::NotEq, one_of(left, [&**right])?)
        }
        Expr::InList { expr, list, negated } => not(*negated, one_of(expr, list)?),
        Expr::Like { negated, any: false, expr, pattern, escape_char: None } => {
            let too_long = || FilterError(format!("a pattern has more than {PARTS_MAX} characters"));
            let predicate = Predicate::like(text(pattern)?).ok_or_else(too_long)?;
            not(*negated, Condition::Is(field(expr)?, predicate.into()))
        }
        Expr::IsNull(of) => Condition::Is(field(of)?, Predicate::Null.into()),
        Expr::IsNotNull(of) => not(true, Condition::Is(field(of)?, Predicate::Null.into())),
        other => {
            return Err(FilterError(format!(
                "{other} is unexpected here: the operators are =, <>, in, like, is null, and, or, not"
            )));
        }
    })
}

/// The parts of `a and b and c`, which may be very many.
fn chain(mut expression: &Expr, operator: &BinaryOperator) -> Result<Vec<Condition>, FilterError> {
    let mut parts = Vec::new();
    while let Expr::BinaryOp { left, op, right } = expression
        && op == operator
    {
        parts.push(read(right)?);
        expression = left;
    }
    parts.push(read(expression)?);
    parts.reverse();
    Ok(parts)
}

fn one_of<'a>(of: &Expr, texts: impl IntoIterator<Item = &'a Expr>) -> Result<Condition, FilterError> {
    let field = field(of)?;
    let exact = |one| Ok(Exact::new(&field, text(one)?));
    let texts = texts.into_iter().map(exact).collect::<Result<_, FilterError>>()?;
    Ok(Condition::Is(field, Predicate::OneOf(texts).into()))
}

fn field(expression: &Expr) -> Result<Field, FilterError> {
    let is = |name: &str, wanted: &str| name.eq_ignore_ascii_case(wanted);
    match expression {
        Expr::Identifier(name) if is(&name.value, "key") => Ok(Field::Key),
        Expr::Identifier(name) if is(&name.value, "value") => Ok(Field::Value),
        Expr::CompoundIdentifier(names) if names.len() == 2 && is(&names[0].value, "header") => {
            Ok(Field::Header(names[1].value.clone()))
        }
        other => Err(FilterError(format!(
            "{other} is not a record field: use key, value, header.NAME or header.\"NAME\""
        ))),
    }
}

fn text(expression: &Expr) -> Result<&str, FilterError> {
    match expression {
        Expr::Value(value) => match &value.value {
            Value::SingleQuotedString(text) | Value::Number(text, _) => Ok(text),
            other => Err(FilterError(format!("{other} is not a string in single quotes"))),
        },
        other => Err(FilterError(format!("{other} is not a string in single quotes"))),
    }
}
