//! Translates a statement's references to PostgreSQL's system tables, functions and types.
//!
//! Invariant: apart from `information_schema`, only what would be an error without this dialect is changed.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    AccessExpr, Array, ArrayElemTypeDef, BinaryOperator, CreateTable, DataType, Expr, Ident, Insert,
    ObjectName, Query, Select, SelectItem, Statement, Subscript, TableAlias, TableFactor, Value, VisitMut,
    VisitorMut, visit_expressions_mut,
};

use super::{
    arrays::{self, LOWER_BOUND, NUMBERED_ITEMS, SUBSCRIPTS, UPPER_BOUND},
    cell::Cell,
    expression::{arguments, call, called_name, column_name, folded, positional, query, take, text},
    function::Body,
    functions, reg_types,
    schema::{information_schema_name, is_system_table},
    table::vector_type,
};

/// The columns of the type `regproc` that drivers compare with 0. They hold a function's name here, and `-` for none.
const FUNCTION_COLUMNS: [&str; 4] = ["typinput", "typoutput", "typreceive", "typsend"];

/// The functions in `FROM` whose columns come from no data. Grafana uses `user` beside them.
const LIST_FUNCTIONS: [&str; 2] = ["generate_series", "string_to_array"];

/// Translates a statement. Returns false if it must be planned as it was written, where the catalog's functions and casts are errors.
pub(super) fn translate(statement: &mut Statement) -> bool {
    // The target of an `INSERT` is no table of a `FROM`, but `RETURNING` reads its columns.
    let mut translator = Translator {
        may_have_user_column: matches!(statement, Statement::Insert(_)),
        ..Translator::default()
    };
    match statement {
        // The rest of a definition is stored, and must also work without this dialect.
        Statement::CreateTable(CreateTable { query, .. }) => translator.translate(query),
        Statement::Query(_) | Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) => {
            translator.translate(statement)
        }
        _ => return false,
    }
    if translator.reads_system_table || !translator.needs_snapshot {
        return true;
    }
    // The engine resolves all relations only for a statement that names a system table, so name one.
    let (Statement::Query(outer)
    | Statement::Insert(Insert { source: Some(outer), .. })
    | Statement::CreateTable(CreateTable { query: Some(outer), .. })) = statement
    else {
        return false;
    };
    let added = query("WITH __snapshot AS (SELECT 1 FROM pg_catalog.pg_namespace) SELECT 1").with;
    match &mut outer.with {
        Some(with) => with.cte_tables.extend(added.into_iter().flat_map(|added| added.cte_tables)),
        none => *none = added,
    }
    true
}

#[derive(Default)]
struct Translator {
    /// The names of the common table expressions of each enclosing query. They hide system tables.
    scopes: Vec<Vec<String>>,
    /// Whether a function or a cast looks up a relation.
    needs_snapshot: bool,
    reads_system_table: bool,
    /// Whether a column may be called `user`. Many topics have such a field, and the engine reads it without quotes.
    may_have_user_column: bool,
}

impl Translator {
    fn translate(&mut self, tree: &mut impl VisitMut) {
        let _ = tree.visit(self);
        let _ = visit_expressions_mut(tree, |expr| {
            if let Some(function) = called_name(expr).and_then(|name| functions::find(&name))
                && let Expr::Function(call) = expr
                && function.registered_name() != function.name
                && !(function.name == "user" && self.may_have_user_column)
            {
                call.name = Ident::new(function.registered_name()).into();
            }
            if self.reads_system_table {
                translate_column_types(expr);
            }
            ControlFlow::<()>::Continue(())
        });
    }
}

impl VisitorMut for Translator {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        self.scopes.push(
            query
                .with
                .iter()
                .flat_map(|with| &with.cte_tables)
                .map(|table| folded(&table.alias.name))
                .collect(),
        );
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        for item in &mut select.projection {
            self.may_have_user_column |=
                matches!(item, SelectItem::ExprWithAlias { alias, .. } if folded(alias) == "user");
            if let SelectItem::UnnamedExpr(expr) = item
                && let Some(name) = result_name(expr)
            {
                *item = SelectItem::ExprWithAlias { expr: take(expr), alias: Ident::with_quote('"', name) };
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        self.may_have_user_column |= match factor {
            TableFactor::Table { name, args: Some(_), .. } => {
                !LIST_FUNCTIONS.contains(&&*name.to_string().to_lowercase())
            }
            TableFactor::Derived { alias: Some(alias), .. } => has_user_column(alias),
            _ => false,
        };
        if let TableFactor::Table { name, alias, args: Some(list), with_ordinality, .. } = factor
            && name.to_string().eq_ignore_ascii_case("generate_subscripts")
        {
            *factor = TableFactor::UNNEST {
                alias: alias.take(),
                array_exprs: vec![call(
                    SUBSCRIPTS,
                    positional(&mut list.args).into_iter().map(take).collect(),
                )],
                with_offset: false,
                with_offset_alias: None,
                with_ordinality: *with_ordinality,
            };
        }
        let TableFactor::Table { name, alias, args: None, .. } = factor else {
            return ControlFlow::Continue(());
        };
        let parts: Vec<_> = name.0.iter().filter_map(|part| part.as_ident()).map(folded).collect();
        let in_pg_catalog =
            |table: &str| ObjectName::from(vec![Ident::new("pg_catalog"), Ident::with_quote('"', table)]);
        match &parts[..] {
            [.., schema, _] if schema == "pg_catalog" => {}
            [.., schema, table]
                if schema == "information_schema" && (parts.len() == 2 || parts[0] == klamm_sql::CATALOG) =>
            {
                *name = in_pg_catalog(&information_schema_name(table));
                alias.get_or_insert_with(|| TableAlias {
                    explicit: true,
                    name: Ident::with_quote('"', table),
                    columns: Vec::new(),
                    at: None,
                });
            }
            [table]
                if is_system_table(table) && !self.scopes.iter().flatten().any(|hiding| hiding == table) =>
            {
                *name = in_pg_catalog(table)
            }
            _ => {
                self.may_have_user_column = true;
                return ControlFlow::Continue(());
            }
        }
        self.reads_system_table = true;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let name = called_name(expr).unwrap_or_default();
        self.needs_snapshot |=
            functions::find(&name).is_some_and(|function| matches!(function.body, Body::Describing(_)));
        translate_expr(expr, &name);
        self.needs_snapshot |= reg_types::translate(expr);
        ControlFlow::Continue(())
    }
}

fn has_user_column(alias: &TableAlias) -> bool {
    alias.columns.iter().any(|column| folded(&column.name) == "user")
}

/// Translates one expression. `called` is the name of the function that it calls, if any.
fn translate_expr(expr: &mut Expr, called: &str) {
    let unnested = |function, expr: &mut Expr| {
        call("unnest", vec![call(function, arguments(expr).into_iter().map(take).collect())])
    };
    match expr {
        Expr::Function(_) if called == "generate_subscripts" => *expr = unnested(SUBSCRIPTS, expr),
        Expr::Function(_) if called == "information_schema._pg_expandarray" => {
            *expr = unnested(NUMBERED_ITEMS, expr)
        }
        Expr::Identifier(name) if is_keyword_function(name) => *expr = call(&folded(name), Vec::new()),
        Expr::CompoundIdentifier(parts) if parts.len() == 3 && folded(&parts[0]) == "information_schema" => {
            _ = parts.remove(0)
        }
        // DataFusion reads a field of a parenthesized value, as in `(item).x`, only by a subscript.
        Expr::CompoundFieldAccess { root, access_chain } if matches!(**root, Expr::Nested(_)) => {
            for access in access_chain {
                if let AccessExpr::Dot(Expr::Identifier(field)) = access {
                    *access = AccessExpr::Subscript(Subscript::Index { index: text(&folded(field)) });
                }
            }
        }
        Expr::Cast { expr: operand, data_type, .. } => {
            translate_type(data_type);
            if let (DataType::Array(_), Expr::Value(literal)) = (data_type, &**operand)
                && let Value::SingleQuotedString(literal) = &literal.value
                && let Some(items) = arrays::literal_items(literal)
            {
                let item = |item: &Cell| {
                    if *item == Cell::Null { Expr::value(Value::Null) } else { text(item.text()) }
                };
                **operand = Expr::Array(Array { elem: items.iter().map(item).collect(), named: true });
            }
        }
        _ => {}
    }
}

/// Translates the uses of the system tables' columns whose types the engine lacks: vectors, and `regproc`.
fn translate_column_types(expr: &mut Expr) {
    let is_vector = |operand: &Expr| column_name(operand).is_some_and(|name| vector_type(&name).is_some());
    let is_function =
        |operand: &Expr| column_name(operand).is_some_and(|name| FUNCTION_COLUMNS.contains(&&*name));
    let called = called_name(expr).unwrap_or_default();
    match expr {
        // The engine's own functions take every array to start at 1.
        Expr::Function(call) if called == "array_lower" => call.name = Ident::new(LOWER_BOUND).into(),
        Expr::Function(call) if called == "array_upper" => call.name = Ident::new(UPPER_BOUND).into(),
        Expr::Cast { expr: operand, data_type: DataType::Text | DataType::Varchar(_), .. }
            if is_vector(operand) =>
        {
            *expr = call("array_to_string", vec![take(operand), text(" ")]);
        }
        Expr::BinaryOp { left, op: BinaryOperator::Eq | BinaryOperator::NotEq, right }
            if is_function(left) && right.to_string() == "0" =>
        {
            **right = text("-");
        }
        _ => {}
    }
}

/// Returns true for the function without parentheses that the parser takes for a column.
fn is_keyword_function(name: &Ident) -> bool {
    name.quote_style.is_none() && folded(name) == "current_schema"
}

/// Replaces a type of the system tables by the one in which their values are held here.
fn translate_type(data_type: &mut DataType) {
    match data_type {
        DataType::Array(ArrayElemTypeDef::SquareBracket(item, _)) => translate_type(item),
        DataType::Custom(name, modifiers) if modifiers.is_empty() => {
            match &*name.to_string().to_lowercase() {
                "oid" | "xid" => *data_type = DataType::Int(None),
                "name" | "\"char\"" | "bpchar" => *data_type = DataType::Text,
                _ => {}
            }
        }
        _ => {}
    }
}

/// Returns PostgreSQL's name for a result whose translation DataFusion would name after an internal function.
fn result_name(expr: &Expr) -> Option<String> {
    let (mut operand, mut casts) = (expr, Vec::new());
    while let Expr::Cast { expr, data_type, .. } = operand {
        casts.push(data_type.to_string().to_lowercase());
        operand = expr;
    }
    let name = column_name(operand).or_else(|| called_name(operand));
    let is_catalog_call = match operand {
        Expr::Identifier(name) => is_keyword_function(name),
        _ => called_name(operand)
            .is_some_and(|name| name == "generate_subscripts" || functions::find(&name).is_some()),
    };
    (is_catalog_call || casts.iter().any(|cast| cast.starts_with("reg")))
        .then(|| name.or(casts.into_iter().next()))?
}
