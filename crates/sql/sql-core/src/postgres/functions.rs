//! PostgreSQL's scalar functions that DataFusion lacks, or computes in another way.
//!
//! Each is a table of overloads, which `overload` turns into a function. `docs/reference/sql-functions.md` lists them for users.

mod lists;
mod numbers;
mod overload;
mod percentiles;
mod regexes;
mod strings;
mod times;

use datafusion::{execution::FunctionRegistry as _, prelude::SessionContext};

pub use self::strings::TO_TEXT;
pub(super) use self::{
    lists::LIST_KEY,
    numbers::{FLOAT_DIGITS, ROUND_FLOAT, SINGLE_ROW},
    overload::{Function, Kind, is_overloaded},
    strings::{OUTPUT, TEXT},
    times::{ADD, DIVIDE, INTERVAL_KEY, MULTIPLY, SUBTRACT},
};

/// DataFusion's functions of values of one type. They get a table without overloads, which lets a text literal take that type.
const OF_ONE_TYPE: &[&Function] = &[
    &Function { name: "coalesce", overloads: &[] },
    &Function { name: "greatest", overloads: &[] },
    &Function { name: "least", overloads: &[] },
    &Function { name: "nullif", overloads: &[] },
];

fn all() -> impl Iterator<Item = &'static Function> {
    [
        OF_ONE_TYPE,
        lists::FUNCTIONS,
        numbers::FUNCTIONS,
        percentiles::FUNCTIONS,
        regexes::FUNCTIONS,
        strings::FUNCTIONS,
        times::FUNCTIONS,
    ]
    .into_iter()
    .flatten()
    .copied()
}

pub(super) fn register(context: &SessionContext) {
    for function in all() {
        context.register_udf(function.over(context.udf(function.name).ok()));
    }
}

/// Puts back the functions of DataFusion that [`register`] replaced.
pub(super) fn deregister(context: &SessionContext) {
    for function in all() {
        if let Some(builtin) = context.udf(function.name).ok().and_then(|udf| overload::builtin_of(&udf)) {
            context.register_udf(builtin);
        }
    }
}
