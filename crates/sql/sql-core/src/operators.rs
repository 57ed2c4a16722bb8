//! Parses PostgreSQL's JSON operators and casts, and rewrites them to calls of the functions in `functions::json`.
//!
//! The parser's generic dialect gives `->` a lower precedence than `=`. So `a -> b` is rewritten to `a % "->" % b` before parsing, which
//! has the precedence of `||`.

use std::{mem::replace, ops::ControlFlow};

use datafusion::sql::sqlparser::{
    ast::{
        BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgumentList,
        FunctionArguments, Ident, Value, VisitorMut,
    },
    tokenizer::Token,
};

const JSON_OPERATOR_FUNCTIONS: [(&str, &str); 5] = [
    ("->", "json_get"),
    ("->>", "json_get_text"),
    ("#>", "json_get_path"),
    ("#>>", "json_get_path_text"),
    ("::", "as_json"),
];

/// Returns `text` with each JSON operator replaced by its `%` form, ready for parsing. `tokens` are the tokens of `text` with their byte
/// offsets.
pub(crate) fn mask_json_operators(text: &str, tokens: &[(usize, Token)]) -> String {
    let (mut result, mut copied) = (String::new(), 0);
    for (at, token) in tokens {
        let (at, symbol) = match token {
            Token::Arrow | Token::LongArrow | Token::HashArrow | Token::HashLongArrow => {
                (*at, token.to_string())
            }
            // The tokenizer has taken the `#` as the last character of an identifier.
            Token::Gt | Token::ShiftRight if text[..*at].ends_with('#') => (at - 1, format!("#{token}")),
            _ => continue,
        };
        result.extend([&text[copied..at], " % `", &symbol, "` % "]);
        copied = at + symbol.len();
    }
    result + &text[copied..]
}

/// Returns whether the expression calls one of the JSON functions, which read all fields of an object.
pub fn is_json_call(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if JSON_OPERATOR_FUNCTIONS.iter().any(|(_, name)| call.name.to_string() == *name))
}

/// Rewrites the parsed `%` forms of the JSON operators, and casts to `json`, to function calls.
pub(crate) struct JsonOperatorRewriter;

impl VisitorMut for JsonOperatorRewriter {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let take = |expr: &mut Expr| replace(expr, Expr::value(Value::Null));
        let (symbol, arguments) = match expr {
            Expr::BinaryOp { left, op: BinaryOperator::Modulo, right: key } => {
                if let Expr::BinaryOp { left: json, op: BinaryOperator::Modulo, right } = &mut **left
                    && let Expr::Identifier(Ident { value, quote_style: Some('`'), .. }) = &**right
                    && JSON_OPERATOR_FUNCTIONS.iter().any(|(symbol, _)| symbol == value)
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
        let (_, name) =
            JSON_OPERATOR_FUNCTIONS.iter().find(|(known, _)| *known == symbol).expect("it was found above");
        *expr = call(name, arguments);
        ControlFlow::Continue(())
    }
}

/// Builds the syntax tree of a function call.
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
