//! Parses PostgreSQL's JSON operators and casts, and turns them into the functions of `functions::json`.
//!
//! The parser's generic dialect binds `->` more loosely than `=`. So `a -> b` is parsed as `a % "->" % b`, which binds as `||` does.

use std::{mem::replace, ops::ControlFlow};

use datafusion::sql::sqlparser::{
    ast::{
        BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgumentList,
        FunctionArguments, Ident, Value, VisitorMut,
    },
    tokenizer::Token,
};

const FUNCTIONS: [(&str, &str); 5] = [
    ("->", "json_get"),
    ("->>", "json_get_text"),
    ("#>", "json_get_path"),
    ("#>>", "json_get_path_text"),
    ("::", "as_json"),
];

/// The text to parse. `tokens` are those of `text`, each with its first byte.
pub(crate) fn disguised(text: &str, tokens: &[(usize, Token)]) -> String {
    let (mut result, mut done) = (String::new(), 0);
    for (at, token) in tokens {
        let (at, sign) = match token {
            Token::Arrow | Token::LongArrow | Token::HashArrow | Token::HashLongArrow => {
                (*at, token.to_string())
            }
            // The `#` has become the end of a name.
            Token::Gt | Token::ShiftRight if text[..*at].ends_with('#') => (at - 1, format!("#{token}")),
            _ => continue,
        };
        result.extend([&text[done..at], " % `", &sign, "` % "]);
        done = at + sign.len();
    }
    result + &text[done..]
}

/// Whether it is a call of one of the functions, which see all fields of an object.
pub fn is_json_call(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if FUNCTIONS.iter().any(|(_, name)| call.name.to_string() == *name))
}

/// Writes the calls.
pub(crate) struct Calls;

impl VisitorMut for Calls {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let take = |expr: &mut Expr| replace(expr, Expr::value(Value::Null));
        let (sign, arguments) = match expr {
            Expr::BinaryOp { left, op: BinaryOperator::Modulo, right: key } => {
                if let Expr::BinaryOp { left: json, op: BinaryOperator::Modulo, right } = &mut **left
                    && let Expr::Identifier(Ident { value, quote_style: Some('`'), .. }) = &**right
                    && FUNCTIONS.iter().any(|(sign, _)| sign == value)
                {
                    (value.clone(), vec![take(json), take(key)])
                } else {
                    return ControlFlow::Continue(());
                }
            }
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr: value,
                data_type: DataType::JSON | DataType::JSONB,
                ..
            } => ("::".to_owned(), vec![take(value)]),
            _ => return ControlFlow::Continue(()),
        };
        let (_, name) = FUNCTIONS.iter().find(|(known, _)| *known == sign).expect("it was found above");
        *expr = call(name, arguments);
        ControlFlow::Continue(())
    }
}

/// The call of a function.
pub(crate) fn call(name: &str, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|argument| FunctionArg::Unnamed(argument.into())).collect();
    Expr::Function(Function {
        name: Ident::new(name).into(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args,
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
