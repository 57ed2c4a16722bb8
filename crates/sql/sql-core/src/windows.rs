//! Event-time windows: `FROM TUMBLE(table, time, size)`, `HOP(table, time, slide, size)` and `SESSION(table, time, gap)`.
//!
//! Contract: each adds the columns `window_start` and `window_end`. A window includes its start and excludes its end. Fixed windows are
//! aligned to the Unix epoch, on the local clock if the time is `instant AT TIME ZONE zone`. Sessions are formed by elapsed time from the
//! joined rows that pass the `WHERE`, separately for each group of the `GROUP BY`. A row without a time belongs to no window, and is
//! counted in a warning.

mod sessions;

use std::ops::ControlFlow;

use datafusion::{
    arrow::compute::kernels::cast_utils::parse_interval_month_day_nano,
    common::{plan_datafusion_err, plan_err},
    error::{DataFusionError, Result},
    sql::{
        parser::Statement,
        sqlparser::{
            ast::{
                BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, Ident,
                NamedWindowDefinition, NamedWindowExpr, Select, SelectItem, TableFactor, Visit, VisitorMut,
                visit_expressions,
            },
            parser::Parser,
        },
    },
};

use self::sessions::SESSION_MARKER;
pub(crate) use self::sessions::SessionRule;
use crate::{
    Grammar, normalized_name, visit,
    zones::{LOCAL_EVENT_TIME, TIMEZONE, ZONED_EVENT_TIME},
};

/// The name of the column that holds the start of a row's window.
pub const WINDOW_START_COLUMN: &str = "window_start";
/// The name of the column that holds the end of a row's window.
pub const WINDOW_END_COLUMN: &str = "window_end";

/// The keywords of the short form `GROUP BY … WINDOW TUMBLING (…)`, each with its equivalent table function.
pub(crate) const WINDOW_KEYWORD_FUNCTIONS: [(&str, &str); 3] =
    [("tumbling", "tumble"), ("hopping", "hop"), ("session", "session")];
/// The maximum number of hopping windows to which one row may belong.
const WINDOWS_PER_ROW_MAX: i64 = 100;
/// The limit on the SQL text that expansion generates. A session window repeats the keys of its query, which may contain further session
/// windows.
const GENERATED_SQL_BYTES_MAX: usize = 64 << 10;
/// The longest allowed interval, ten years.
const INTERVAL_MS_MAX: i64 = 3653 * DAY_MS;
const DAY_MS: i64 = 86_400_000;

/// The kind and size of event-time windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WindowShape {
    /// Windows of a fixed size. They are tumbling if the slide equals the size, and otherwise hopping.
    Fixed {
        /// The time from the start of one window to the start of the next.
        slide_ms: i64,
        /// The time from a window's start to its end.
        size_ms: i64,
    },
    /// Session windows, which end after a gap without rows.
    Session {
        /// The time from a session's last row to its end.
        gap_ms: i64,
    },
}

impl WindowShape {
    /// Returns the maximum number of windows to which one row belongs.
    pub fn windows_per_row(self) -> i64 {
        match self {
            Self::Fixed { slide_ms, size_ms } => (size_ms + slide_ms - 1) / slide_ms,
            Self::Session { .. } => 1,
        }
    }
}

/// A parsed call of `TUMBLE`, `HOP` or `SESSION` over a table.
#[derive(Debug, Clone)]
pub struct WindowCall {
    /// The table whose rows are assigned to windows.
    pub table: Ident,
    /// The event time, as an expression over the table's columns.
    pub time: Expr,
    /// The kind and size of the windows.
    pub shape: WindowShape,
    alias: Ident,
}

/// Selects whether the generated SQL or the caller assigns rows to windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WindowAssigner {
    /// The generated query assigns the windows, over all rows at once.
    Query,
    /// The caller assigns the windows row by row. The generated query sets both window columns to the event time.
    Caller,
}

/// Replaces the window functions of a statement with plain SQL, and returns the windows that it found.
///
/// # Errors
/// If the arguments of a window are invalid.
pub fn expand_windows(statement: &mut Statement, assigner: WindowAssigner) -> Result<Vec<WindowCall>> {
    let mut expander = WindowExpander { assigner, found: Vec::new(), generated_bytes: 0 };
    visit(statement, &mut expander).break_value().map_or(Ok(expander.found), Err)
}

/// Parses an interval such as `5 seconds`, and returns it in milliseconds.
///
/// # Errors
/// If the interval is negative, is longer than ten years, or has months or fractions of a millisecond.
pub fn interval_ms(text: &str) -> Result<i64> {
    let parsed = parse_interval_month_day_nano(text).ok();
    let exact = parsed.filter(|interval| interval.months == 0 && interval.nanoseconds % 1_000_000 == 0);
    let ms = exact.map(|interval| i64::from(interval.days) * DAY_MS + interval.nanoseconds / 1_000_000);
    ms.filter(|ms| (0..=INTERVAL_MS_MAX).contains(ms)).ok_or_else(|| {
        plan_datafusion_err!(
            "'{text}' is not a fixed interval; expected one such as '500 milliseconds', '1 minute' or '7 days'"
        )
    })
}

struct WindowExpander {
    assigner: WindowAssigner,
    found: Vec<WindowCall>,
    /// The total length of the SQL that has been generated so far.
    generated_bytes: usize,
}

impl VisitorMut for WindowExpander {
    type Break = DataFusionError;

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<DataFusionError> {
        self.select(select).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

impl WindowExpander {
    fn select(&mut self, select: &mut Select) -> Result<()> {
        expand_window_clause(select)?;
        let (mut from, mut markers) = (select.from.clone(), Vec::new());
        let tables = from.iter_mut().flat_map(|item| {
            std::iter::once(&mut item.relation).chain(item.joins.iter_mut().map(|join| &mut join.relation))
        });
        for table in tables {
            let Some(window) = WindowCall::from_table(table)? else { continue };
            let assigns_after_filter = self.assigner == WindowAssigner::Caller
                || matches!(window.shape, WindowShape::Session { .. });
            if assigns_after_filter
                && (mentions_window_column(&select.selection) || mentions_window_column(&select.from))
            {
                return plan_err!(
                    "{WINDOW_START_COLUMN} and {WINDOW_END_COLUMN} are known only after GROUP BY here; put the condition in HAVING"
                );
            }
            if assigns_after_filter && matches!(select.group_by, GroupByExpr::All(_)) {
                return plan_err!("this window needs the columns of GROUP BY by name");
            }
            let query = format!("({}) AS {}", window.query(self.assigner), window.alias);
            let marker = window.session_marker(select).filter(|_| self.assigner == WindowAssigner::Query);
            self.generated_bytes += query.len() + marker.as_ref().map_or(0, String::len);
            if self.generated_bytes > GENERATED_SQL_BYTES_MAX {
                return plan_err!("the statement has too many windows, or too long keys of its sessions");
            }
            *table = parse_table(&query)?;
            markers.extend(marker);
            self.found.push(window);
        }
        select.from = from;
        for marker in markers {
            let marker = Parser::new(&Grammar::Postgres).try_with_sql(&marker)?.parse_expr()?;
            select.selection = Some(match select.selection.take() {
                Some(condition) => Expr::BinaryOp {
                    left: Box::new(Expr::Nested(Box::new(condition))),
                    op: BinaryOperator::And,
                    right: Box::new(marker),
                },
                None => marker,
            });
        }
        Ok(())
    }
}

impl WindowCall {
    /// Parses a window function in a `FROM` clause. Returns `None` for any other table.
    ///
    /// # Errors
    /// If the arguments are invalid.
    pub fn from_table(table: &TableFactor) -> Result<Option<Self>> {
        let TableFactor::Table { name, alias, args: Some(arguments), .. } = table else { return Ok(None) };
        let function = name.to_string().to_lowercase();
        if !WINDOW_KEYWORD_FUNCTIONS.iter().any(|(_, known)| *known == function) {
            return Ok(None);
        }
        let usage_error = || {
            plan_datafusion_err!(
                "expected TUMBLE(table, time, size), HOP(table, time, slide, size) or SESSION(table, time, gap), such as TUMBLE(orders, _timestamp, INTERVAL '1 minute')"
            )
        };
        let arguments = arguments.args.iter().map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
            _ => Err(usage_error()),
        });
        let arguments = arguments.collect::<Result<Vec<_>>>()?;
        let [Expr::Identifier(table), time, intervals @ ..] = &arguments[..] else {
            return Err(usage_error());
        };
        let ms = |expr: &&Expr| match expr.to_string().strip_prefix("INTERVAL ") {
            Some(text) => interval_ms(&text.replace('\'', "")),
            None => Err(usage_error()),
        };
        let shape = match (&*function, &intervals.iter().map(ms).collect::<Result<Vec<_>>>()?[..]) {
            ("tumble", &[size_ms @ (1..)]) => WindowShape::Fixed { slide_ms: size_ms, size_ms },
            ("hop", &[slide_ms @ (1..), size_ms]) if slide_ms <= size_ms => {
                WindowShape::Fixed { slide_ms, size_ms }
            }
            ("session", &[gap_ms @ (1..)]) => WindowShape::Session { gap_ms },
            _ => return Err(usage_error()),
        };
        if shape.windows_per_row() > WINDOWS_PER_ROW_MAX {
            return plan_err!(
                "each row would be in {} windows, and {WINDOWS_PER_ROW_MAX} is the limit; let them slide further",
                shape.windows_per_row()
            );
        }
        let alias = alias.as_ref().map_or(table, |alias| &alias.name).clone();
        Ok(Some(Self { table: table.clone(), time: (*time).clone(), shape, alias }))
    }

    /// Returns the condition that [`SessionRule`] replaces with the sessions, or `None` for fixed windows.
    fn session_marker(&self, select: &Select) -> Option<String> {
        let Self { alias, shape: WindowShape::Session { gap_ms }, .. } = self else { return None };
        Some(format!(
            "{SESSION_MARKER}({alias}.{WINDOW_START_COLUMN}, {alias}.{WINDOW_END_COLUMN}, {}, {})",
            interval(*gap_ms),
            session_keys(select)
        ))
    }

    /// Returns a query that adds the two window columns to the table.
    fn query(&self, assigner: WindowAssigner) -> String {
        let Self { table, time, shape, alias } = self;
        let (given, time) = match (zone_arguments(time), shape) {
            (None, _) => (time.to_string(), format!("event_time({time})")),
            (Some(zoned), WindowShape::Fixed { .. }) => {
                (format!("{ZONED_EVENT_TIME}{zoned}"), format!("{LOCAL_EVENT_TIME}{zoned}"))
            }
            (Some(zoned), WindowShape::Session { .. }) => {
                (format!("{ZONED_EVENT_TIME}{zoned}"), format!("{ZONED_EVENT_TIME}{zoned}"))
            }
        };
        let rows = format!("{table} AS {alias} WHERE has_event_time({given})");
        let unassigned = format!("SELECT *, {time} AS {WINDOW_START_COLUMN}, {time} AS {WINDOW_END_COLUMN}");
        match (assigner, *shape) {
            (WindowAssigner::Caller, _) => format!("{unassigned} FROM {table} AS {alias}"),
            (WindowAssigner::Query, WindowShape::Session { .. }) => format!("{unassigned} FROM {rows}"),
            (WindowAssigner::Query, WindowShape::Fixed { slide_ms, size_ms }) => {
                let (last, size) = (format!("date_bin({}, {time})", interval(slide_ms)), interval(size_ms));
                if slide_ms == size_ms {
                    return format!(
                        "SELECT *, {last} AS {WINDOW_START_COLUMN}, {last} + {size} AS {WINDOW_END_COLUMN} FROM {rows}"
                    );
                }
                let hops: Vec<_> = (0..shape.windows_per_row())
                    .map(|hop| format!("({})", interval(hop * slide_ms)))
                    .collect();
                let (hops, start) = (hops.join(", "), format!("{last} - __back"));
                format!(
                    "SELECT {alias}.*, {start} AS {WINDOW_START_COLUMN}, {start} + {size} AS {WINDOW_END_COLUMN} \
                     FROM (VALUES {hops}) AS __hops (__back), {rows} AND {start} + {size} > {time}"
                )
            }
        }
    }
}

fn interval(ms: i64) -> String {
    format!("INTERVAL '{ms} milliseconds'")
}

/// Returns the arguments `(zone, time)` if the expression is `time AT TIME ZONE zone`.
fn zone_arguments(time: &Expr) -> Option<&FunctionArguments> {
    match time {
        Expr::Nested(inner) => zone_arguments(inner),
        Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case(TIMEZONE) => Some(&call.args),
        _ => None,
    }
}

/// Returns the query's `GROUP BY` keys except the window columns, as a list in SQL.
fn session_keys(select: &Select) -> String {
    let grouped = match &select.group_by {
        GroupByExpr::Expressions(grouped, _) => &grouped[..],
        GroupByExpr::All(_) => &[],
    };
    // A key may refer to a result column by its number or alias. An input column of the same name takes precedence.
    let keys = grouped.iter().map(|key| {
        let text = key.to_string();
        let named = select.projection.iter().zip(1..).find_map(|(item, number): (_, usize)| match item {
            SelectItem::ExprWithAlias { expr, alias }
                if alias.to_string() == text && !mentions_column(expr, &[&normalized_name(alias)]) =>
            {
                Some(expr)
            }
            SelectItem::ExprWithAlias { expr, .. } | SelectItem::UnnamedExpr(expr)
                if number.to_string() == text =>
            {
                Some(expr)
            }
            _ => None,
        });
        named.unwrap_or(key)
    });
    // The marker of a subquery's sessions names that subquery's window columns, so such a key stays, and counts toward the limit.
    let keys: Vec<_> = keys
        .filter(|key| !mentions_window_column(*key) || key.to_string().contains(SESSION_MARKER))
        .map(ToString::to_string)
        .collect();
    if keys.is_empty() { "true".to_owned() } else { keys.join(", ") }
}

/// Rewrites `GROUP BY … WINDOW TUMBLING (…)` to the table function form. The window columns are prepended to the result, unless it already
/// selects one of them.
fn expand_window_clause(select: &mut Select) -> Result<()> {
    let Some(NamedWindowDefinition(name, NamedWindowExpr::WindowSpec(spec))) = select.named_window.first()
    else {
        return Ok(());
    };
    let is_named = |(word, _): &&(&str, &str)| normalized_name(name).strip_suffix('$') == Some(word);
    let Some((_, function)) = WINDOW_KEYWORD_FUNCTIONS.iter().find(is_named) else { return Ok(()) };
    let intervals: Vec<_> = spec.partition_by.iter().map(ToString::to_string).collect();
    let (Some(TableFactor::Table { name, alias, args: None, .. }), GroupByExpr::Expressions(grouped, _)) =
        (select.from.first().map(|first| &first.relation), &mut select.group_by)
    else {
        return plan_err!("this WINDOW needs a topic right after FROM, and the columns of GROUP BY by name");
    };
    if grouped.iter().any(|key| matches!(key, Expr::Value(_))) {
        return plan_err!("this WINDOW needs the columns of GROUP BY by name");
    }
    let alias = alias.as_ref().map(|alias| format!("AS {}", alias.name)).unwrap_or_default();
    select.from[0].relation =
        parse_table(&format!("{function}({name}, _timestamp, {}) {alias}", intervals.join(", ")))?;
    select.named_window.remove(0);
    let columns = [WINDOW_START_COLUMN, WINDOW_END_COLUMN].map(|name| Expr::Identifier(Ident::new(name)));
    grouped.retain(|key| !columns.contains(key));
    grouped.extend(columns.clone());
    if !mentions_window_column(&select.projection) {
        select.projection.splice(..0, columns.map(SelectItem::UnnamedExpr));
    }
    Ok(())
}

fn mentions_window_column(part: &impl Visit) -> bool {
    mentions_column(part, &[WINDOW_START_COLUMN, WINDOW_END_COLUMN])
}

fn mentions_column(part: &impl Visit, columns: &[&str]) -> bool {
    let check = |expr: &Expr| {
        let name = match expr {
            Expr::Identifier(name) => Some(name),
            Expr::CompoundIdentifier(parts) => parts.last(),
            _ => None,
        };
        if name.is_some_and(|name| columns.contains(&&*normalized_name(name))) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    visit_expressions(part, check).is_break()
}

fn parse_table(text: &str) -> Result<TableFactor> {
    Ok(Parser::new(&Grammar::Postgres).try_with_sql(text)?.parse_table_factor()?)
}
