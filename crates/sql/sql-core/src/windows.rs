//! Windows of event time: `FROM TUMBLE(table, time, size)`, `HOP(table, time, slide, size)` and `SESSION(table, time, gap)`.
//!
//! Contract: each adds the columns `window_start` and `window_end`. A window has its start and not its end. Fixed windows are aligned to
//! 1970 in UTC. Sessions are of the rows that the `WHERE` leaves, for each group of the `GROUP BY`. A row without a time is in no window,
//! and is counted in a warning.

use std::ops::ControlFlow;

use datafusion::{
    arrow::compute::kernels::cast_utils::parse_interval_month_day_nano,
    common::{plan_datafusion_err, plan_err},
    error::{DataFusionError, Result},
    sql::{
        parser::Statement,
        sqlparser::{
            ast::{
                Expr, FunctionArg, FunctionArgExpr, GroupByExpr, Ident, NamedWindowDefinition,
                NamedWindowExpr, Select, SelectItem, TableFactor, Visit, VisitorMut, visit_expressions,
            },
            dialect::GenericDialect,
            parser::Parser,
        },
    },
};

use crate::{spelled, visit};

/// The column with the start of a row's window.
pub const START: &str = "window_start";
/// The column with the end of a row's window.
pub const END: &str = "window_end";

/// The words of `GROUP BY … WINDOW TUMBLING (…)`, and the functions that they stand for.
pub(crate) const SHORT_FORMS: [(&str, &str); 3] =
    [("tumbling", "tumble"), ("hopping", "hop"), ("session", "session")];
/// A row is in at most so many windows.
const HOPS_MAX: i64 = 100;
/// A session repeats parts of its query, which may have sessions again.
const EXPANDED_BYTES_MAX: usize = 64 << 10;
/// Ten years.
const INTERVAL_MS_MAX: i64 = 3653 * DAY_MS;
const DAY_MS: i64 = 86_400_000;

/// How time is cut into windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Windows of one size. They tumble if they slide by their size.
    Fixed {
        /// From the start of one window to the start of the next.
        slide_ms: i64,
        /// From a window's start to its end.
        size_ms: i64,
    },
    /// A window ends when no row came for some time.
    Session {
        /// From a window's last row to its end.
        gap_ms: i64,
    },
}

impl Shape {
    /// In how many windows a row is at most.
    pub fn hops(self) -> i64 {
        match self {
            Self::Fixed { slide_ms, size_ms } => (size_ms + slide_ms - 1) / slide_ms,
            Self::Session { .. } => 1,
        }
    }
}

/// The windows over a table.
#[derive(Debug, Clone)]
pub struct Window {
    /// The table.
    pub table: Ident,
    /// The event time: an expression over its columns.
    pub time: Expr,
    /// How the time is cut.
    pub shape: Shape,
    alias: Ident,
}

/// Who puts rows into windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assigner {
    /// The query itself, over all rows at once.
    Query,
    /// The caller, row by row. Both window columns have the event time.
    Caller,
}

/// Replaces the windows of a statement by plain SQL, and returns them.
///
/// # Errors
/// If the arguments of a window are wrong.
pub fn expand(statement: &mut Statement, assigner: Assigner) -> Result<Vec<Window>> {
    let mut expanding = Expanding { assigner, found: Vec::new(), bytes: 0 };
    visit(statement, &mut expanding).break_value().map_or(Ok(expanding.found), Err)
}

/// The milliseconds of a text such as `5 seconds`.
///
/// # Errors
/// If it is negative, longer than ten years, or has months or parts of a millisecond.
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

struct Expanding {
    assigner: Assigner,
    found: Vec<Window>,
    /// Of the SQL that was written so far.
    bytes: usize,
}

impl VisitorMut for Expanding {
    type Break = DataFusionError;

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<DataFusionError> {
        self.select(select).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

impl Expanding {
    fn select(&mut self, select: &mut Select) -> Result<()> {
        lengthen(select)?;
        let mut from = select.from.clone();
        let tables = from.iter_mut().flat_map(|one| {
            std::iter::once(&mut one.relation).chain(one.joins.iter_mut().map(|join| &mut join.relation))
        });
        for table in tables {
            let Some(window) = Window::of(table)? else { continue };
            let needs_no_window =
                self.assigner == Assigner::Caller || matches!(window.shape, Shape::Session { .. });
            if needs_no_window && (names_window(&select.selection) || names_window(&select.from)) {
                return plan_err!(
                    "{START} and {END} are known only after GROUP BY here; put the condition in HAVING"
                );
            }
            if needs_no_window && matches!(select.group_by, GroupByExpr::All(_)) {
                return plan_err!("this window needs the columns of GROUP BY by name");
            }
            let query = format!("({}) AS {}", window.query(self.assigner, select), window.alias);
            self.bytes += query.len();
            if self.bytes > EXPANDED_BYTES_MAX {
                return plan_err!(
                    "the statement has too many windows, or too long conditions on its sessions"
                );
            }
            *table = parse_table(&query)?;
            self.found.push(window);
        }
        select.from = from;
        Ok(())
    }
}

impl Window {
    /// The window that stands in a `FROM`; None for any other table.
    ///
    /// # Errors
    /// If the arguments are wrong.
    pub fn of(table: &TableFactor) -> Result<Option<Self>> {
        let TableFactor::Table { name, alias, args: Some(arguments), .. } = table else { return Ok(None) };
        let function = name.to_string().to_lowercase();
        if !SHORT_FORMS.iter().any(|(_, known)| *known == function) {
            return Ok(None);
        }
        let wrong = || {
            plan_datafusion_err!(
                "expected TUMBLE(table, time, size), HOP(table, time, slide, size) or SESSION(table, time, gap), such as TUMBLE(orders, _timestamp, INTERVAL '1 minute')"
            )
        };
        let arguments = arguments.args.iter().map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
            _ => Err(wrong()),
        });
        let arguments = arguments.collect::<Result<Vec<_>>>()?;
        let [Expr::Identifier(table), time, intervals @ ..] = &arguments[..] else {
            return Err(wrong());
        };
        let ms = |expr: &&Expr| match expr.to_string().strip_prefix("INTERVAL ") {
            Some(text) => interval_ms(&text.replace('\'', "")),
            None => Err(wrong()),
        };
        let shape = match (&*function, &intervals.iter().map(ms).collect::<Result<Vec<_>>>()?[..]) {
            ("tumble", &[size_ms @ (1..)]) => Shape::Fixed { slide_ms: size_ms, size_ms },
            ("hop", &[slide_ms @ (1..), size_ms]) if slide_ms <= size_ms => {
                Shape::Fixed { slide_ms, size_ms }
            }
            ("session", &[gap_ms @ (1..)]) => Shape::Session { gap_ms },
            _ => return Err(wrong()),
        };
        if shape.hops() > HOPS_MAX {
            return plan_err!(
                "each row would be in {} windows, and {HOPS_MAX} is the limit; let them slide further",
                shape.hops()
            );
        }
        let alias = alias.as_ref().map_or(table, |alias| &alias.name).clone();
        Ok(Some(Self { table: table.clone(), time: (*time).clone(), shape, alias }))
    }

    /// The table with the two columns.
    fn query(&self, assigner: Assigner, select: &Select) -> String {
        let Self { table, time, shape, alias } = self;
        let rows = format!("{table} AS {alias} WHERE has_event_time({time})");
        let time = format!("event_time({time})");
        let interval = |ms: i64| format!("INTERVAL '{ms} milliseconds'");
        match (assigner, *shape) {
            (Assigner::Caller, _) => {
                format!("SELECT *, {time} AS {START}, {time} AS {END} FROM {table} AS {alias}")
            }
            (Assigner::Query, Shape::Fixed { slide_ms, size_ms }) => {
                let (last, size) = (format!("date_bin({}, {time})", interval(slide_ms)), interval(size_ms));
                if slide_ms == size_ms {
                    return format!("SELECT *, {last} AS {START}, {last} + {size} AS {END} FROM {rows}");
                }
                let hops: Vec<_> =
                    (0..shape.hops()).map(|hop| format!("({})", interval(hop * slide_ms))).collect();
                let (hops, start) = (hops.join(", "), format!("{last} - __back"));
                format!(
                    "SELECT {alias}.*, {start} AS {START}, {start} + {size} AS {END} \
                     FROM (VALUES {hops}) AS __hops (__back), {rows} AND {start} + {size} > {time}"
                )
            }
            (Assigner::Query, Shape::Session { gap_ms }) => {
                let (gap, keys) = (interval(gap_ms), session_keys(select));
                let condition = select.selection.as_ref().map_or("true".to_owned(), ToString::to_string);
                let in_order = format!("OVER (PARTITION BY {keys} ORDER BY {time})");
                let session = format!("OVER (PARTITION BY {keys}, __session)");
                format!(
                    "SELECT * EXCLUDE (__opens, __session), min({time}) {session} AS {START}, max({time}) {session} + {gap} AS {END} \
                     FROM (SELECT *, sum(__opens) {in_order} AS __session \
                     FROM (SELECT *, CASE WHEN lag({time}) {in_order} + {gap} > {time} THEN 0 ELSE 1 END AS __opens \
                     FROM {rows} AND ({condition})) AS {alias}) AS {alias}"
                )
            }
        }
    }
}

/// What the query groups by, without the window.
fn session_keys(select: &Select) -> String {
    let grouped = match &select.group_by {
        GroupByExpr::Expressions(grouped, _) => &grouped[..],
        GroupByExpr::All(_) => &[],
    };
    // A group may be named by the number or the alias of a result column. A column of the input comes first.
    let keys = grouped.iter().map(|key| {
        let text = key.to_string();
        let named = select.projection.iter().zip(1..).find_map(|(item, number): (_, usize)| match item {
            SelectItem::ExprWithAlias { expr, alias }
                if alias.to_string() == text && !names(expr, &[&spelled(alias)]) =>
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
    let keys: Vec<_> = keys.filter(|key| !names_window(*key)).map(ToString::to_string).collect();
    if keys.is_empty() { "true".to_owned() } else { keys.join(", ") }
}

/// Writes `GROUP BY … WINDOW TUMBLING (…)` in the long form. The result begins with the window, unless it names the window elsewhere.
fn lengthen(select: &mut Select) -> Result<()> {
    let Some(NamedWindowDefinition(name, NamedWindowExpr::WindowSpec(spec))) = select.named_window.first()
    else {
        return Ok(());
    };
    let is_named = |(word, _): &&(&str, &str)| spelled(name).strip_suffix('$') == Some(word);
    let Some((_, function)) = SHORT_FORMS.iter().find(is_named) else { return Ok(()) };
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
    let columns = [START, END].map(|name| Expr::Identifier(Ident::new(name)));
    grouped.retain(|key| !columns.contains(key));
    grouped.extend(columns.clone());
    if !names_window(&select.projection) {
        select.projection.splice(..0, columns.map(SelectItem::UnnamedExpr));
    }
    Ok(())
}

fn names_window(part: &impl Visit) -> bool {
    names(part, &[START, END])
}

fn names(part: &impl Visit, columns: &[&str]) -> bool {
    let look = |expr: &Expr| {
        let name = match expr {
            Expr::Identifier(name) => Some(name),
            Expr::CompoundIdentifier(parts) => parts.last(),
            _ => None,
        };
        if name.is_some_and(|name| columns.contains(&&*spelled(name))) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    visit_expressions(part, look).is_break()
}

fn parse_table(text: &str) -> Result<TableFactor> {
    Ok(Parser::new(&GenericDialect {}).try_with_sql(text)?.parse_table_factor()?)
}
