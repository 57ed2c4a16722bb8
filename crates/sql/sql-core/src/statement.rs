//! Splits SQL text into statements, and parses them.
//!
//! Invariant: a statement is small enough that walking its syntax tree does not overflow the stack. Splitting uses no recursion.

mod dialect;

use std::{borrow::Cow, fmt, ops::ControlFlow};

use datafusion::{
    arrow::datatypes::{DataType, TimeUnit},
    common::{plan_datafusion_err, plan_err},
    error::Result,
    sql::{
        parser::{self, CopyToSource, DFParser},
        sqlparser::{
            ast::{
                BinaryOperator, DollarQuotedString, Expr, Ident, JoinConstraint, JoinOperator, Select,
                SelectFlavor, SelectItem, Value, VisitMut as _, VisitorMut, visit_expressions_mut,
            },
            keywords::Keyword,
            parser::ParserError,
            tokenizer::{Location, Span, Token, Tokenizer},
        },
    },
};

pub use self::dialect::Grammar;
use crate::{operators, quoted, windows::WINDOW_KEYWORD_FUNCTIONS};

/// The maximum number of identifiers, keywords and operators in a statement. Each row of `VALUES` is counted separately.
const WORDS_MAX: usize = 4000;

/// The text of one SQL statement, which has not been parsed yet.
#[derive(Debug, Clone)]
pub struct Statement {
    text: String,
    words: Vec<String>,
}

impl Statement {
    /// Splits a text into statements at its semicolons.
    ///
    /// # Errors
    /// If a quote or a comment is not terminated, or a statement is too large.
    pub fn split(text: &str) -> Result<Vec<Self>> {
        let mut statements = Vec::new();
        for tokens in tokens(text)?.split_inclusive(|(_, token)| *token == Token::SemiColon) {
            let (end, tokens) = match tokens {
                [tokens @ .., (end, Token::SemiColon)] => (*end, tokens),
                tokens => (text.len(), tokens),
            };
            let Some((start, _)) = tokens.first() else { continue };
            check_token_count(tokens)?;
            let word = |(_, token): &(usize, Token)| match token {
                Token::Word(word) => Some(normalized_name(&word.to_ident(Span::empty()))),
                _ => None,
            };
            let words = tokens.iter().filter_map(word).take(WORDS_MAX).collect();
            statements.push(Self { text: text[*start..end].trim_end().to_owned(), words });
        }
        Ok(statements)
    }

    /// Creates a statement from a text that contains exactly one.
    ///
    /// # Errors
    /// As [`Self::split`], and if the text has several statements or none.
    pub fn one(text: &str) -> Result<Self> {
        match <[Self; 1]>::try_from(Self::split(text)?) {
            Ok([statement]) => Ok(statement),
            Err(all) => plan_err!("expected one statement, and found {}", all.len()),
        }
    }

    /// Returns the statement's keywords and identifiers, in lower case unless they are quoted.
    pub fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    /// Returns a copy of the statement in which the table `new` replaces the unquoted table name `old`.
    ///
    /// # Errors
    /// As [`Self::one`].
    pub fn renaming(&self, old: &str, new: &str) -> Result<Self> {
        let (mut text, tokens) = (self.text.clone(), tokens(&self.text)?);
        let token_is = |back: usize, index: usize, words: &[&str]| {
            let token = index.checked_sub(back).and_then(|index| tokens.get(index));
            token.is_some_and(|(_, token)| words.contains(&&*token.to_string().to_lowercase()))
        };
        for (index, (at, _)) in tokens.iter().enumerate().rev() {
            let is_table = token_is(1, index, &["from", "join"])
                || token_is(2, index, &WINDOW_KEYWORD_FUNCTIONS.map(|(_, function)| function))
                || token_is(0, index + 1, &["."]);
            if is_table && token_is(0, index, &[old]) {
                text.replace_range(*at..at + old.len(), &quoted(new));
            }
        }
        Self::one(&text)
    }

    /// Returns a copy of the statement in which each parameter beside a `+` or a `-` is cast to its type, if that is a date or a time. The
    /// type of the result depends on it, and plans are made before parameters have values.
    ///
    /// # Errors
    /// As [`Self::one`].
    pub fn with_time_parameters(&self, types: &[Option<DataType>]) -> Result<Cow<'_, Self>> {
        let name = |given: &Option<DataType>| match given.as_ref()? {
            DataType::Date32 => Some("DATE"),
            DataType::Time64(_) => Some("TIME"),
            DataType::Timestamp(TimeUnit::Microsecond, None) => Some("TIMESTAMP(6)"),
            DataType::Timestamp(TimeUnit::Microsecond, Some(_)) => Some("TIMESTAMPTZ(6)"),
            _ => None,
        };
        if types.iter().all(|given| name(given).is_none()) {
            return Ok(Cow::Borrowed(self));
        }
        let (mut text, tokens) = (self.text.clone(), tokens(&self.text)?);
        for (index, (at, token)) in tokens.iter().enumerate().rev() {
            let mut near = tokens.iter().take(index + 2).skip(index.saturating_sub(1));
            if let Token::Placeholder(parameter) = token
                && near.any(|(_, token)| matches!(token, Token::Plus | Token::Minus))
                && let Ok(number @ 1..) = parameter[1..].parse::<usize>()
                && let Some(name) = types.get(number - 1).and_then(name)
            {
                text.replace_range(*at..at + parameter.len(), &format!("CAST({parameter} AS {name})"));
            }
        }
        Self::one(&text).map(Cow::Owned)
    }

    /// Parses the statement. `WINDOW TUMBLING (…)` becomes a named window, which [`windows::expand_windows`](crate::windows::expand_windows) later expands.
    ///
    /// # Errors
    /// If the text is not valid SQL.
    pub fn parse(&self) -> Result<parser::Statement> {
        self.parse_by(Grammar::Postgres)
    }

    /// Returns the statement that means today what this one meant in [`Grammar::Former`].
    ///
    /// # Errors
    /// If the text is not valid SQL.
    pub fn migrated(self) -> Result<Self> {
        let mut former = self.parse_by(Grammar::Former)?;
        if self.parse().is_ok_and(|current| current == former) {
            return Ok(self);
        }
        let _ = visit(&mut former, &mut Parenthesizer);
        Self::one(&former.to_string())
    }

    /// Like [`Self::migrated`], for the text of an expression. One that can't be parsed is left for its first use to report.
    pub fn migrated_expression(text: &str) -> String {
        let migrated = Self::one(&format!("SELECT {text}")).and_then(Self::migrated).ok();
        migrated
            .and_then(|query| Some(query.text.strip_prefix("SELECT ")?.to_owned()))
            .unwrap_or_else(|| text.to_owned())
    }

    /// Returns a text for an expression that [`Self::migrated_expression`] leaves as it is, and that earlier releases read alike.
    pub fn portable_expression(expr: &Expr) -> String {
        let (mut expr, text) = (expr.clone(), expr.to_string());
        if Self::migrated_expression(&text) == text {
            return text;
        }
        let _ = visit_expressions_mut(&mut expr, |expr| {
            if let Expr::BinaryOp { left, op: BinaryOperator::PGExp, right } = expr {
                *expr = crate::operators::call("power", vec![Expr::clone(left), Expr::clone(right)]);
            }
            ControlFlow::<()>::Continue(())
        });
        let _ = expr.visit(&mut Parenthesizer);
        expr.to_string()
    }

    fn parse_by(&self, grammar: Grammar) -> Result<parser::Statement> {
        let mut text = self.text.clone();
        let declares_columns = self.words.first().is_some_and(|verb| verb == "create")
            && !self.words.iter().any(|word| word == "select");
        for triple in tokens(&self.text)?.windows(3).rev() {
            // Quote columns with these names, which the parser would mistake for MySQL's constraints. pandas creates a column called
            // `index`.
            if let [(_, Token::LParen | Token::Comma), (at, Token::Word(name)), (_, Token::Word(_))] = triple
                && matches!(
                    name.keyword,
                    Keyword::INDEX | Keyword::KEY | Keyword::FULLTEXT | Keyword::SPATIAL
                )
                && declares_columns
            {
                text.replace_range(*at..at + name.value.len(), &quoted(&name.value.to_lowercase()));
            }
            // The parser lacks the standard's `INT ARRAY` syntax, which ADBC generates, so rewrite it to `INT []`.
            if let [
                (_, Token::Word(_) | Token::RParen),
                (at, Token::Word(array)),
                (_, Token::Comma | Token::RParen | Token::Word(_)),
            ] = triple
                && array.keyword == Keyword::ARRAY
                && declares_columns
            {
                text.replace_range(*at..at + array.value.len(), "[]");
            }
            // `[NOT] MATERIALIZED` in `WITH` changes no result.
            if let [(at, Token::Word(before)), (hint, Token::Word(word)), (end, Token::LParen)] = triple
                && word.keyword == Keyword::MATERIALIZED
                && matches!(before.keyword, Keyword::AS | Keyword::NOT)
            {
                text.replace_range(*if before.keyword == Keyword::NOT { at } else { hint }..*end, "");
            }
            if let [(_, Token::Word(window)), (_, Token::Word(kind)), (at, Token::LParen)] = triple
                && window.keyword == Keyword::WINDOW
                && WINDOW_KEYWORD_FUNCTIONS.iter().any(|(name, _)| kind.value.eq_ignore_ascii_case(name))
            {
                text.replace_range(*at..=*at, "$ AS (PARTITION BY ");
                text.replace_range(triple[1].0..*at, &kind.value);
            }
        }
        let parsed = DFParser::parse_sql_with_dialect(&text, &grammar)?.pop_front();
        let mut parsed = parsed.ok_or_else(|| plan_datafusion_err!("there is no statement"))?;
        let _ = visit(&mut parsed, &mut operators::JsonOperatorRewriter);
        let _ = visit(&mut parsed, &mut DollarQuoteRewriter);
        let _ = visit(&mut parsed, &mut BareFromRewriter);
        Ok(parsed)
    }
}

/// Puts each operation in parentheses, so that its text means the same with any precedence.
struct Parenthesizer;

impl VisitorMut for Parenthesizer {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        use Expr as E;
        if matches!(
            expr,
            E::BinaryOp { .. }
                | E::UnaryOp { .. }
                | E::IsDistinctFrom(..)
                | E::IsNotDistinctFrom(..)
                | E::IsNull(_)
                | E::IsNotNull(_)
        ) || matches!(
            expr,
            E::Like { .. } | E::ILike { .. } | E::Between { .. } | E::InList { .. } | E::AtTimeZone { .. }
        ) {
            *expr = E::Nested(Box::new(std::mem::replace(expr, E::value(Value::Null))));
        }
        ControlFlow::Continue(())
    }
}

/// Rewrites string literals that contain quotes as dollar-quoted strings. Parts of statements are printed and parsed again, and `sqlparser`
/// prints some quotes in ordinary literals incorrectly.
struct DollarQuoteRewriter;

impl VisitorMut for DollarQuoteRewriter {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Value(literal) = expr
            && let Value::SingleQuotedString(text) = &literal.value
            && (text.contains("''") || text.contains("\\'"))
        {
            let tag = Some("q".repeat(text.matches('q').count() + 1));
            literal.value = Value::DollarQuotedString(DollarQuotedString { value: text.clone(), tag });
        }
        ControlFlow::Continue(())
    }
}

/// Rewrites `FROM t` as `SELECT * FROM t`. DataFusion would return its rows without any column.
struct BareFromRewriter;

impl VisitorMut for BareFromRewriter {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if select.flavor == SelectFlavor::FromFirstNoSelect {
            select.flavor = SelectFlavor::Standard;
            select.projection = vec![SelectItem::Wildcard(Default::default())];
        }
        ControlFlow::Continue(())
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Returns the tokens except white space and comments, each with its starting byte offset.
fn tokens(text: &str) -> Result<Vec<(usize, Token)>> {
    let all = Tokenizer::new(&Grammar::Postgres, text).tokenize_with_location().map_err(ParserError::from)?;
    let (mut characters, mut at) = (text.char_indices(), Location::new(1, 1));
    let mut tokens = Vec::new();
    for token in all.into_iter().filter(|token| !matches!(token.token, Token::Whitespace(_))) {
        while at < token.span.start
            && let Some((_, character)) = characters.next()
        {
            at = if character == '\n' {
                Location::new(at.line + 1, 1)
            } else {
                Location::new(at.line, at.column + 1)
            };
        }
        tokens.push((characters.offset(), token.token));
    }
    Ok(tokens)
}

/// Rejects a statement with too many tokens. The parser limits the nesting of parentheses, but a chain such as `1 + 1 + …` creates a deep
/// tree without any.
fn check_token_count(tokens: &[(usize, Token)]) -> Result<()> {
    let (mut count, mut depth) = (0, 0);
    // While inside a `VALUES` list: its parenthesis depth, and the token count at its start.
    let mut values_list = None;
    for (_, token) in tokens {
        match token {
            Token::LParen => depth += 1,
            Token::RParen => {
                depth -= 1;
                values_list.take_if(|(list_depth, _)| *list_depth > depth);
            }
            Token::Comma => {
                count = values_list
                    .filter(|(list_depth, _)| *list_depth == depth)
                    .map_or(count, |(_, before)| before)
            }
            Token::Number(..) | Token::SingleQuotedString(_) | Token::Placeholder(_) => {}
            token => {
                count += 1;
                values_list.take_if(|(list_depth, _)| *list_depth == depth);
                if values_list.is_none()
                    && matches!(token, Token::Word(word) if word.keyword == Keyword::VALUES)
                {
                    values_list = Some((depth, count));
                }
            }
        }
        if count > WORDS_MAX {
            return plan_err!(
                "the statement has more than {WORDS_MAX} names and operators; use IN (…) or a table for long lists"
            );
        }
    }
    Ok(())
}

/// Returns the name by which an identifier is looked up: unchanged if it is quoted, and otherwise in lower case.
pub fn normalized_name(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_lowercase() }
}

/// Returns the `ON`, `USING` or `NATURAL` constraint of a join.
pub fn join_constraint(operator: &mut JoinOperator) -> Option<&mut JoinConstraint> {
    use JoinOperator as J;
    match operator {
        J::Join(constraint)
        | J::Inner(constraint)
        | J::Left(constraint)
        | J::LeftOuter(constraint)
        | J::Right(constraint)
        | J::RightOuter(constraint)
        | J::FullOuter(constraint)
        | J::CrossJoin(constraint)
        | J::Semi(constraint)
        | J::LeftSemi(constraint)
        | J::RightSemi(constraint)
        | J::Anti(constraint)
        | J::LeftAnti(constraint)
        | J::RightAnti(constraint) => Some(constraint),
        _ => None,
    }
}

/// Runs a visitor over a statement, including the statement of `EXPLAIN` and the query of `COPY`.
pub fn visit<V: VisitorMut>(statement: &mut parser::Statement, visitor: &mut V) -> ControlFlow<V::Break> {
    match statement {
        parser::Statement::Statement(statement) => statement.visit(visitor),
        parser::Statement::Explain(explain) => visit(&mut explain.statement, visitor),
        parser::Statement::CopyTo(parser::CopyToStatement { source: CopyToSource::Query(query), .. }) => {
            query.visit(visitor)
        }
        _ => ControlFlow::Continue(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_semicolons_in_quotes_and_comments() {
        let all = Statement::split("-- a;\nSELECT 'ä;''';;\n /* ; */ PAUSE \"B\"").unwrap();
        assert_eq!(all.iter().map(ToString::to_string).collect::<Vec<_>>(), ["SELECT 'ä;'''", "PAUSE \"B\""]);
        assert_eq!(all[1].words(), ["pause", "B"]);
        assert!(Statement::split("SELECT '").is_err());
    }

    #[test]
    fn a_query_without_select_has_all_columns() {
        let parsed = |text| Statement::one(text).unwrap().parse().unwrap().to_string();
        assert_eq!(parsed("FROM t ORDER BY a"), "SELECT * FROM t ORDER BY a");
        assert_eq!(
            parsed("WITH u AS (FROM t) FROM u SELECT a"),
            "WITH u AS (SELECT * FROM t) FROM u SELECT a"
        );
    }

    #[test]
    fn only_tables_are_renamed() {
        let renamed = Statement::one("SELECT s, s.a, 's' FROM TUMBLE(s, t) JOIN S")
            .unwrap()
            .renaming("s", "T")
            .unwrap();
        assert_eq!(renamed.to_string(), r#"SELECT s, "T".a, 's' FROM TUMBLE("T", t) JOIN "T""#);
    }

    #[test]
    fn long_lists_pass_and_long_chains_do_not() {
        let passes =
            |begin: &str, each: &str| Statement::one(&(begin.to_owned() + &each.repeat(5000))).is_ok();
        assert!(passes("INSERT INTO t VALUES (1, 2)", ", (-1, NULL)"));
        assert!(!passes("SELECT 1", " + 1"));
        assert!(!passes("VALUES (1)", ", (1) UNION VALUES (1)"));
        assert!(!passes("SELECT 1 FROM (VALUES (1))", ", (VALUES (1))"));
    }
}
