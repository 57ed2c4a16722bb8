//! The grammar of statements: that of DataFusion's guide, with PostgreSQL's operators and their precedence.
//!
//! `sqlparser`'s own dialect for PostgreSQL lacks forms that the manual shows, such as `* EXCLUDE`, structs and maps.

use std::any::TypeId;

use datafusion::sql::sqlparser::{
    ast::{BinaryOperator, Expr, UnaryOperator},
    dialect::{Dialect, GenericDialect, PostgreSqlDialect, Precedence},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

/// The dialect with which all SQL text is parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grammar {
    /// The current grammar.
    Postgres,
    /// The grammar in which releases up to 0.1.4 stored views. `^` is the exclusive or, and `||` binds like `*`.
    Former,
}

macro_rules! supports {
    ($($feature:ident)*) => { $(fn $feature(&self) -> bool { true })* };
}

fn is_isnull(token: &Token) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull"))
}

/// Writes out `BETWEEN SYMMETRIC`.
fn in_both_directions(test: Expr) -> Expr {
    let Expr::Between { expr, negated, low, high } = test.clone() else { return test };
    let (op, reversed) = (
        if negated { BinaryOperator::And } else { BinaryOperator::Or },
        Expr::Between { expr, negated, low: high, high: low },
    );
    Expr::Nested(Box::new(Expr::BinaryOp { left: Box::new(test), op, right: Box::new(reversed) }))
}

impl Dialect for Grammar {
    fn dialect(&self) -> TypeId {
        TypeId::of::<GenericDialect>()
    }

    fn is_identifier_start(&self, character: char) -> bool {
        character != '#' && GenericDialect.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        character != '#' && GenericDialect.is_identifier_part(character)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        match self {
            Self::Postgres => PostgreSqlDialect {}.prec_value(precedence),
            Self::Former => GenericDialect.prec_value(precedence),
        }
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        use Token as T;
        let precedence = match (self, &parser.peek_token_ref().token) {
            (Self::Former, T::Arrow | T::LongArrow | T::HashArrow | T::HashLongArrow) => {
                Precedence::MulDivModOp
            }
            (Self::Former, _) => return None,
            (_, T::Tilde | T::TildeAsterisk | T::ExclamationMarkTilde | T::ExclamationMarkTildeAsterisk)
            | (_, T::DoubleTilde | T::DoubleTildeAsterisk)
            | (_, T::ExclamationMarkDoubleTilde | T::ExclamationMarkDoubleTildeAsterisk) => {
                Precedence::PgOther
            }
            (_, T::Word(word)) if word.keyword == Keyword::OPERATOR => Precedence::PgOther,
            (_, token) if is_isnull(token) => Precedence::Is,
            // The parser reads a collation together with the operand before it.
            (_, T::Word(word)) if word.keyword == Keyword::COLLATE => return None,
            _ => return PostgreSqlDialect {}.get_next_precedence(parser),
        };
        Some(Ok(self.prec_value(precedence)))
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        // A sign binds more tightly than `^`, so `-2 ^ 2` is 4.
        let (op, precedence) = match parser.peek_token_ref().token {
            _ if *self == Self::Former => return None,
            // `sqlparser` would bind this `NOT` more tightly than an `IS NULL` after the subquery.
            _ if parser.peek_keyword(Keyword::NOT)
                && matches!(&parser.peek_nth_token_ref(1).token, Token::Word(word) if word.keyword == Keyword::EXISTS) =>
            {
                (UnaryOperator::Not, Precedence::UnaryNot)
            }
            Token::Minus => (UnaryOperator::Minus, Precedence::AtTz),
            Token::Plus => (UnaryOperator::Plus, Precedence::AtTz),
            Token::Tilde => (UnaryOperator::BitwiseNot, Precedence::PgOther),
            _ => return None,
        };
        parser.advance_token();
        let operand = parser.parse_subexpr(self.prec_value(precedence));
        Some(operand.map(|operand| match operand {
            Expr::Exists { subquery, negated: false } if op == UnaryOperator::Not => {
                Expr::Exists { subquery, negated: true }
            }
            other => Expr::UnaryOp { op, expr: Box::new(other) },
        }))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        use Keyword::{BETWEEN, DISTINCT, FROM, IS, NOT, SYMMETRIC};
        let left = || Box::new(left.clone());
        let op = match &parser.peek_token_ref().token {
            Token::Caret if *self == Self::Postgres => BinaryOperator::PGExp,
            Token::Caret | Token::Sharp => BinaryOperator::PGBitwiseXor,
            _ if *self == Self::Former => return None,
            token if is_isnull(token) => {
                parser.advance_token();
                return Some(Ok(Expr::IsNull(left())));
            }
            Token::Word(word) if matches!(word.keyword, BETWEEN | NOT) => {
                let is_negated = parser.parse_keywords(&[NOT, BETWEEN, SYMMETRIC]);
                let is_symmetric = is_negated || parser.parse_keywords(&[BETWEEN, SYMMETRIC]);
                return is_symmetric
                    .then(|| parser.parse_between(*left(), is_negated).map(in_both_directions));
            }
            // `sqlparser` would take all that follows, even an `AND`, as the second operand.
            _ => {
                let test = match parser.parse_keywords(&[IS, DISTINCT, FROM]) {
                    true => Expr::IsDistinctFrom,
                    false if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) => Expr::IsNotDistinctFrom,
                    false => return None,
                };
                return Some(parser.parse_subexpr(precedence).map(|right| test(left(), Box::new(right))));
            }
        };
        parser.advance_token();
        Some(parser.parse_subexpr(precedence).map(|right| Expr::BinaryOp {
            left: left(),
            op,
            right: Box::new(right),
        }))
    }

    supports! {
        allow_extract_custom allow_extract_single_quotes support_map_literal_syntax supports_array_typedef_with_brackets
        supports_bitwise_shift_operators supports_comma_separated_trim supports_comment_on supports_create_index_with_clause
        supports_dictionary_syntax supports_empty_projections supports_explain_with_utility_options supports_extract_comma_syntax
        supports_filter_during_aggregation supports_from_first_select supports_group_by_expr supports_group_by_with_modifier
        supports_insert_table_alias supports_interval_options supports_left_associative_joins_without_parens supports_limit_comma
        supports_named_fn_args_with_assignment_operator supports_nested_comments supports_notnull_operator
        supports_numeric_literal_underscores supports_parens_around_table_factor supports_pipe_operator
        supports_projection_trailing_commas supports_select_wildcard_except supports_select_wildcard_exclude
        supports_select_wildcard_replace supports_string_escape_constant supports_struct_literal supports_unicode_string_literal
        supports_values_as_table_factor supports_window_clause_named_window_reference supports_window_function_null_treatment_arg
    }
}
