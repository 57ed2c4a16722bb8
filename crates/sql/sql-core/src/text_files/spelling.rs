//! Regional spellings of numbers and dates, and which of them a column of CSV has.
//!
//! Contract: a column has a spelling only if all of its values have it. If two fit and give different values, the other columns may decide,
//! with a warning. Otherwise it stays text, with a warning.

use std::borrow::Cow;

use chrono::{Datelike as _, NaiveDate};

use super::ReadOptions;
use crate::{
    excerpt,
    infer::Inference,
    number::{Number, not_finite},
    time::{Time, date},
};

/// They separate thousands with either decimal sign.
const SPACES: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];
const MONTH_NAMED: [&str; 4] = ["%d %B %Y", "%d-%B-%Y", "%B %d, %Y", "%B %d %Y"];
const ALL: [Spelling; 4] = [Spelling::Point, Spelling::Comma, Spelling::DayFirst, Spelling::MonthFirst];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Spelling {
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
    /// `31/12/2026`, `31.12.2026 23:59`
    DayFirst,
    /// `12/31/2026`, `12/31/2026 11:59 PM`
    MonthFirst,
    /// The dates that both orders read alike: `2026/12/31`, `01/01/2026`
    EitherOrder,
}

impl Spelling {
    /// A value as programs write it. None if it does not have this spelling.
    pub(super) fn standard(self, cell: &str) -> Option<Cow<'_, str>> {
        match self {
            Self::Point => number(cell.trim_ascii(), '.', ','),
            Self::Comma => number(cell.trim_ascii(), ',', '.'),
            Self::DayFirst | Self::MonthFirst => time(cell.trim_ascii(), self).map(Cow::Owned),
            Self::EitherOrder => Self::DayFirst
                .standard(cell)
                .filter(|one| Self::MonthFirst.standard(cell).as_ref() == Some(one)),
        }
    }
}

fn number(text: &str, point: char, thousands: char) -> Option<Cow<'_, str>> {
    if !text.contains([',', thousands]) && (Number::parse(text).is_some() || not_finite(text).is_some()) {
        return Some(text.into());
    }
    let unsigned = text.strip_prefix(['-', '−']).unwrap_or(text);
    let (whole, fraction) = unsigned.split_once(point).map_or((unsigned, None), |(a, b)| (a, Some(b)));
    let mut standard = String::from(if unsigned == text { "" } else { "-" });
    match whole.chars().find(|sign| !sign.is_ascii_digit()) {
        None => standard += whole,
        Some(sign) if (sign == thousands || SPACES.contains(&sign)) && !whole.starts_with('0') => {
            for (at, group) in whole.split(sign).enumerate() {
                let fits = group.len() == 3 || at == 0 && (1..3).contains(&group.len());
                (fits && group.bytes().all(|byte| byte.is_ascii_digit())).then(|| standard += group)?;
            }
        }
        Some(_) => return None,
    }
    if let Some(fraction) = fraction {
        (!fraction.is_empty()).then(|| standard.extend([".", fraction]))?;
    }
    Number::parse(&standard).is_some().then_some(standard.into())
}

fn digits(part: &str, most: usize) -> Option<u32> {
    (part.len() <= most && part.bytes().all(|byte| byte.is_ascii_digit())).then(|| part.parse().ok())?
}

/// The date in digits with which a text begins, and the rest.
fn numbered_day(text: &str, order: Spelling) -> Option<(String, &str)> {
    let (day, clock) = text.split_once(' ').unwrap_or((text, ""));
    let sign = day.chars().find(|sign| !sign.is_ascii_digit()).filter(|sign| "./-".contains(*sign))?;
    let (year, month, day) = match day.split(sign).collect::<Vec<_>>()[..] {
        [year, month, day] if year.len() == 4 && sign != '.' => (year, month, day),
        [day, month, year] if year.len() == 4 && order == Spelling::DayFirst => (year, month, day),
        [month, day, year] if year.len() == 4 && sign != '.' => (year, month, day),
        _ => return None,
    };
    Some((format!("{:04}-{:02}-{:02}", digits(year, 4)?, digits(month, 2)?, digits(day, 2)?), clock))
}

/// The same with the English name of a month.
fn named_day(text: &str) -> Option<(String, &str)> {
    let (day, rest) = MONTH_NAMED.iter().find_map(|form| NaiveDate::parse_and_remainder(text, form).ok())?;
    let clock = if rest.is_empty() { rest } else { rest.strip_prefix(' ')? };
    (day.year() >= 1000).then(|| (day.to_string(), clock))
}

/// Whether a cell would be a number but for its unit, or a date but for its century.
fn is_nearly_typed(cell: &str) -> bool {
    let is_symbol = |sign: char| "$€£¥₹%".contains(sign) || sign.is_whitespace();
    let amount = match cell.rsplit_once(' ') {
        Some((amount, unit)) if unit.len() <= 3 && unit.chars().all(char::is_alphabetic) => amount,
        _ => cell.trim_start_matches('-').trim_matches(is_symbol),
    };
    let is_short_date = |sign: char| {
        let parts = || cell.split(' ').take(1).flat_map(|day| day.split(sign));
        parts().count() == 3
            && parts().all(|part| digits(part, 2).is_some() && (sign == '/' || part.len() == 2))
    };
    ALL[..2].iter().any(|one| one.standard(amount).is_some())
        || ['/', '.', '-'].into_iter().any(is_short_date)
}

fn time(text: &str, order: Spelling) -> Option<String> {
    let (day, clock) = numbered_day(text, order).or_else(|| named_day(text))?;
    if clock.is_empty() {
        return date(&day).map(|_| day);
    }
    let (clock, half) = clock.split_once(' ').unwrap_or((clock, ""));
    let (hour, rest) = clock.split_once(':')?;
    let hour = match (digits(hour, 2)?, half) {
        (hour, "") => hour,
        (hour @ 1..=12, "AM" | "am") => hour % 12,
        (hour @ 1..=12, "PM" | "pm") => hour % 12 + 12,
        _ => return None,
    };
    let time = format!("{day} {hour:02}:{rest}{}", if rest.len() == 2 { ":00" } else { "" });
    Time::rfc3339(&time).map(|_| time)
}

/// Whether a cell is a number, a time or a boolean in some spelling.
pub(super) fn is_typed(cell: &str) -> bool {
    ["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(cell.trim_ascii()))
        || cell.bytes().any(|byte| byte.is_ascii_digit())
            && (Time::rfc3339(cell.trim_ascii()).is_some()
                || ALL.iter().any(|one| one.standard(cell).is_some()))
}

/// What is known of the cells of a column.
#[derive(Debug, Clone)]
pub(super) struct Observed {
    plain: Inference,
    /// For each of [`ALL`], while all cells have it.
    spelled: [Option<Spelled>; 4],
    has_values: bool,
    /// Whether some cell is not even nearly a number or a date.
    has_words: bool,
    has_points: bool,
    has_commas: bool,
    /// A cell that two spellings read differently, or that has spaces or commas between digits.
    doubtful: Option<String>,
}

#[derive(Debug, Clone, Default)]
struct Spelled {
    inference: Inference,
    changes_cells: bool,
    has_fractions: bool,
}

/// How the cells of a column are read.
#[derive(Default)]
pub(super) struct Reading<'a> {
    /// None for text.
    pub(super) inference: Option<&'a Inference>,
    pub(super) spelling: Option<Spelling>,
    /// It goes on from the column's name.
    pub(super) remark: Option<String>,
}

/// What the file around a column shows.
#[derive(Clone, Copy)]
pub(super) struct Context {
    pub(super) delimiter: u8,
    /// The decimal sign, if some columns prove it and none contradicts.
    pub(super) decimal: Option<Spelling>,
}

impl Context {
    pub(super) fn of<'a>(delimiter: u8, columns: impl Iterator<Item = &'a Observed>) -> Self {
        let mut proven = columns.filter_map(|column| match &column.spelled {
            [Some(point), None, ..] if point.has_fractions => Some(Spelling::Point),
            [None, Some(comma), ..] if comma.has_fractions => Some(Spelling::Comma),
            _ => None,
        });
        Self { delimiter, decimal: proven.next().filter(|first| proven.all(|other| other == *first)) }
    }
}

impl Default for Observed {
    fn default() -> Self {
        Self {
            plain: Inference::default(),
            spelled: ALL.map(|_| Some(Spelled::default())),
            has_values: false,
            has_words: false,
            has_points: false,
            has_commas: false,
            doubtful: None,
        }
    }
}

impl Observed {
    pub(super) fn has_values(&self) -> bool {
        self.has_values
    }

    pub(super) fn observe(&mut self, cell: &str) {
        self.plain.observe_cell(cell);
        self.has_values = true;
        self.has_words = self.has_words || !is_nearly_typed(cell);
        let mut values = ALL.map(|_| None);
        for ((spelling, slot), value) in ALL.into_iter().zip(&mut self.spelled).zip(&mut values) {
            *value = slot.as_ref().and_then(|_| spelling.standard(cell));
            match (&mut *slot, &*value) {
                (Some(spelled), Some(value)) => {
                    spelled.inference.observe_cell(value);
                    spelled.changes_cells |= value != cell.trim_ascii();
                    spelled.has_fractions |= value.contains('.');
                }
                _ => *slot = None,
            }
        }
        self.has_points |= cell.contains('.');
        self.has_commas |= cell.contains(',');
        let is_doubtful = values[2] != values[3]
            || values[1].as_ref().is_some_and(|one| one != cell.trim_ascii())
            || values[0].is_some() && cell.contains(',');
        if is_doubtful && self.doubtful.is_none() {
            self.doubtful = Some(excerpt(cell.as_bytes()));
        }
    }

    pub(super) fn has_doubtful_numbers(&self, context: Context) -> bool {
        self.spelled[1].is_some() && self.reading(context, &ReadOptions::default()).remark.is_some()
    }

    pub(super) fn keep_times_as_text(&mut self) {
        self.plain.keep_times_as_text();
        self.spelled[2..].fill(None);
    }

    pub(super) fn reading(&self, context: Context, options: &ReadOptions) -> Reading<'_> {
        let plain = Reading { inference: Some(&self.plain), ..Reading::default() };
        let example = self.doubtful.as_deref().unwrap_or_default();
        let spelled = |spelling: Spelling| match &self.spelled[spelling as usize] {
            Some(one) if !one.changes_cells => Reading { inference: Some(&self.plain), ..Reading::default() },
            Some(one) if !one.inference.data_type().is_string() => {
                Reading { inference: Some(&one.inference), spelling: Some(spelling), remark: None }
            }
            Some(_) => Reading::default(),
            None => {
                let remark = "has values that are not spelled as the options say, and is read as text";
                Reading { remark: Some(remark.to_owned()), ..Reading::default() }
            }
        };
        let guessed = |spelling: Spelling| {
            let value = spelling.standard(example).unwrap_or_default();
            let remark = format!(
                "is read with {example} as {value}; state decimal => '.' or ',', or all_varchar => true"
            );
            let reading = spelled(spelling);
            Reading { remark: reading.spelling.map(|_| remark), ..reading }
        };
        let text = |what: &str, option: &str| Reading {
            remark: Some(format!(
                "has ambiguous {what} such as {example}, and is read as text; state {option}"
            )),
            ..Reading::default()
        };
        let has_commas_between = context.delimiter == b',';
        match (&self.spelled, options.decimal, options.dates) {
            _ if options.is_all_text => Reading::default(),
            _ if !self.has_values => plain,
            ([Some(_), ..] | [_, Some(_), ..], Some(stated), _) => spelled(stated),
            ([_, _, Some(_), _] | [.., Some(_)], _, Some(stated)) => spelled(stated),
            // Without any fraction, `100,200,300` may as well be a list.
            ([Some(point), None, ..], ..) if self.has_commas && !point.has_fractions => {
                text("numbers", "decimal => '.' if its commas separate thousands")
            }
            ([Some(_), None, ..], ..) => spelled(Spelling::Point),
            ([None, Some(comma), ..], ..) => match (comma.has_fractions, has_commas_between) {
                (true, false) => spelled(Spelling::Comma),
                (false, true) => text("numbers", "decimal => ',' if they are numbers"),
                _ => guessed(Spelling::Comma),
            },
            ([Some(point), Some(_), ..], ..) => match context.decimal {
                _ if self.doubtful.is_none() || !point.changes_cells && has_commas_between => plain,
                None if !point.changes_cells && context.delimiter != b';' => plain,
                Some(Spelling::Comma) if self.has_commas && !self.has_points => spelled(Spelling::Comma),
                Some(decimal) if self.has_commas || self.has_points => guessed(decimal),
                _ => text("numbers", "decimal => '.' or decimal => ','"),
            },
            ([_, _, Some(_), Some(_)], ..) if self.doubtful.is_some() => {
                text("dates", "dates => 'dmy' or dates => 'mdy'")
            }
            ([_, _, Some(_), Some(_)], ..) => {
                let reading = spelled(Spelling::DayFirst);
                Reading { spelling: reading.spelling.and(Some(Spelling::EitherOrder)), ..reading }
            }
            ([_, _, Some(_), _], ..) => spelled(Spelling::DayFirst),
            ([.., Some(_)], ..) => spelled(Spelling::MonthFirst),
            _ if !self.has_words
                && self.plain.data_type().is_string()
                && self.plain.text_fallback_warnings("").is_empty() =>
            {
                let remark = "has numbers with units, or years of two digits, and is read as text";
                Reading { remark: Some(remark.to_owned()), ..plain }
            }
            _ => plain,
        }
    }
}
