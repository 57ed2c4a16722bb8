//! Rewrites PostgreSQL's JSON operators and casts to calls of the functions in `functions::json`.

use std::{mem::replace, ops::ControlFlow};

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgumentList, FunctionArguments,
    Ident, Value, VisitorMut,
};

const JSON_OPERATOR_FUNCTIONS: [(&str, &str); 5] = [
    ("->", "json_get"),
    ("->>", "json_get_text"),
    ("#>", "json_get_path"),
    ("#>>", "json_get_path_text"),
    ("::", "as_json"),
];

/// Returns whether the expression calls one of the JSON functions, which read all fields of an object.
pub fn is_json_call(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if JSON_OPERATOR_FUNCTIONS.iter().any(|(_, name)| call.name.to_string() == *name))
}

/// Rewrites the JSON operators, and casts to `json`, to function calls.
pub(crate) struct JsonOperatorRewriter;

impl VisitorMut for JsonOperatorRewriter {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        use BinaryOperator::{Arrow, HashArrow, HashLongArrow, LongArrow};
        let take = |expr: &mut Expr| replace(expr, Expr::value(Value::Null));
        let (symbol, arguments) = match expr {
            Expr::BinaryOp { left, op: op @ (Arrow | LongArrow | HashArrow | HashLongArrow), right } => {
                (op.to_string(), vec![take(left), take(right)])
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
pub fn call(name: &str, arguments: Vec<Expr>) -> Expr {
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
