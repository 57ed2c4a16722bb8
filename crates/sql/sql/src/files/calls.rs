//! The table functions `read_csv('file', name => value, …)`, `read_json`, `read_parquet` and `read_avro`.
//!
//! Contract: each call is replaced by a table whose name is the text of the call.

use std::ops::ControlFlow;

use datafusion::{
    common::plan_err,
    error::{DataFusionError, Result},
    sql::{
        parser::Statement,
        sqlparser::ast::{
            BinaryOperator, Expr, FunctionArg, FunctionArgExpr, Ident, TableFactor, VisitorMut,
        },
    },
};
use klamm_sql_core::{normalized_name, visit};

use super::{FileReadRequest, format::DataFileFormat};
use crate::scope::Scope;

impl Scope {
    /// Opens the files that the statement's `read_*` calls name, and replaces each call with a reference to that table.
    pub(crate) async fn resolve_file_calls(&self, statement: &mut Statement) -> Result<()> {
        let mut calls = ReadCallVisitor(Vec::new());
        if let ControlFlow::Break(error) = visit(statement, &mut calls) {
            return Err(error);
        }
        for (name, request) in calls.0 {
            if self.resolved_table(&name).is_none() {
                self.bind_table(&name, self.open_requested_files(request).await?);
            }
        }
        Ok(())
    }
}

struct ReadCallVisitor(Vec<(String, FileReadRequest)>);

impl VisitorMut for ReadCallVisitor {
    type Break = DataFusionError;

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<DataFusionError> {
        let TableFactor::Table { name, args, .. } = table else { return ControlFlow::Continue(()) };
        let function = name.to_string().to_lowercase();
        let format = function
            .strip_prefix("read_")
            .and_then(|rest| DataFileFormat::of_name(&format!(".{}", rest.trim_end_matches("_auto"))));
        let Some(arguments) = args.take_if(|_| format.is_some()) else { return ControlFlow::Continue(()) };
        let texts: Vec<_> = arguments.args.iter().map(ToString::to_string).collect();
        let call = format!("{function}({})", texts.join(", "));
        *name = Ident::with_quote('"', &call).into();
        match parse_read_call(&function, format, &arguments.args) {
            Ok(request) => self.0.push((call, request)),
            Err(error) => return ControlFlow::Break(error),
        }
        ControlFlow::Continue(())
    }
}

fn parse_read_call(
    function: &str,
    format: Option<DataFileFormat>,
    arguments: &[FunctionArg],
) -> Result<FileReadRequest> {
    use FunctionArgExpr::Expr as Value;
    let usage = || plan_err!("expected {function}('file', name => value, …), with constants");
    let locations = match arguments.first() {
        Some(FunctionArg::Unnamed(Value(Expr::Array(list)))) => list.elem.iter().map(constant_text).collect(),
        Some(FunctionArg::Unnamed(Value(one))) => constant_text(one).map(|one| vec![one]),
        _ => None,
    };
    let Some(locations) = locations else { return usage() };
    let mut request = FileReadRequest { locations, format, ..FileReadRequest::default() };
    for argument in &arguments[1..] {
        let (name, value) = match argument {
            FunctionArg::Named { name, arg: Value(value), .. }
            | FunctionArg::ExprNamed { name: Expr::Identifier(name), arg: Value(value), .. } => (name, value),
            FunctionArg::Unnamed(Value(Expr::BinaryOp { left, op: BinaryOperator::Eq, right }))
                if let Expr::Identifier(name) = &**left =>
            {
                (name, &**right)
            }
            _ => return usage(),
        };
        let Some(value) = constant_text(value) else { return usage() };
        if !matches!(format, Some(DataFileFormat::Text(_))) {
            return plan_err!("{function} has no options");
        }
        request.options.set(&normalized_name(name), &value)?;
    }
    Ok(request)
}

fn constant_text(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Value(value) => value
            .clone()
            .into_string()
            .or_else(|| Some(value.to_string()).filter(|text| !text.starts_with(['$', '?']))),
        Expr::UnaryOp { .. } => Some(expr.to_string()),
        _ => None,
    }
}
