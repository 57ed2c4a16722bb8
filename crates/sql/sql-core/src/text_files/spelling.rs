//! Regional formats ("spellings") of numbers and dates, and the detection of the one that a CSV column uses.
//!
//! Contract: a column has a spelling only if all of its values match it. If two spellings match and give different values, the file's other
//! columns may decide, with a warning. Otherwise the column stays text, with a warning.

use std::borrow::Cow;

use chrono::{Datelike as _, NaiveDate};

use super::ReadOptions;
use crate::{
    excerpt,
    infer::Inference,
    number::{Number, parse_non_finite},
    time::{ParsedTime, parse_date},
};

/// The spaces and apostrophes that separate thousands with either decimal separator.
const THOUSANDS_SEPARATORS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];
const MONTH_NAME_FORMATS: [&str; 4] = ["%d %B %Y", "%d-%B-%Y", "%B %d, %Y", "%B %d %Y"];
const SPELLINGS: [LocaleSpelling; 4] =
    [LocaleSpelling::Point, LocaleSpelling::Comma, LocaleSpelling::DayFirst, LocaleSpelling::MonthFirst];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LocaleSpelling {
    /// Numbers with a decimal point: `1,234.5`.
    Point,
    /// Numbers with a decimal comma: `1.234,5`.
    Comma,
    /// Dates with the day first: `31/12/2026`, `31.12.2026 23:59`.
    DayFirst,
    /// Dates with the month first: `12/31/2026`, `12/31/2026 11:59 PM`.
    MonthFirst,
    /// Dates that mean the same in both orders: `2026/12/31`, `01/01/2026`.
    EitherOrder,
}

impl LocaleSpelling {
    /// Converts a cell to standard notation, such as `1234.5` or `2026-12-31`. Returns `None` if the cell does not match this spelling.
    pub(super) fn normalize(self, cell: &str) -> Option<Cow<'_, str>> {
        match self {
            Self::Point => normalize_number(cell.trim_ascii(), '.', ','),
            Self::Comma => normalize_number(cell.trim_ascii(), ',', '.'),
            Self::DayFirst | Self::MonthFirst => normalize_time(cell.trim_ascii(), self).map(Cow::Owned),
            Self::EitherOrder => Self::DayFirst
                .normalize(cell)
                .filter(|date| Self::MonthFirst.normalize(cell).as_ref() == Some(date)),
        }
    }
}

fn normalize_number(text: &str, point: char, thousands: char) -> Option<Cow<'_, str>> {
    if !text.contains([',', thousands]) && (Number::parse(text).is_some() || parse_non_finite(text).is_some())
    {
        return Some(text.into());
    }
    let unsigned = text.strip_prefix(['-', '−']).unwrap_or(text);
    let (whole, fraction) = unsigned.split_once(point).map_or((unsigned, None), |(a, b)| (a, Some(b)));
    let mut standard = String::from(if unsigned == text { "" } else { "-" });
    match whole.chars().find(|character| !character.is_ascii_digit()) {
        None => standard += whole,
        Some(character)
            if (character == thousands || THOUSANDS_SEPARATORS.contains(&character))
                && !whole.starts_with('0') =>
        {
            for (at, group) in whole.split(character).enumerate() {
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

fn digits(part: &str, length_max: usize) -> Option<u32> {
    (part.len() <= length_max && part.bytes().all(|byte| byte.is_ascii_digit())).then(|| part.parse().ok())?
}

/// Parses the numeric date at the start of a text. Returns it in ISO format, with the rest of the text.
fn parse_numeric_date(text: &str, order: LocaleSpelling) -> Option<(String, &str)> {
    let (day, clock) = text.split_once(' ').unwrap_or((text, ""));
    let character = day
        .chars()
        .find(|character| !character.is_ascii_digit())
        .filter(|character| "./-".contains(*character))?;
    let (year, month, day) = match day.split(character).collect::<Vec<_>>()[..] {
        [year, month, day] if year.len() == 4 && character != '.' => (year, month, day),
        [day, month, year] if year.len() == 4 && order == LocaleSpelling::DayFirst => (year, month, day),
        [month, day, year] if year.len() == 4 && character != '.' => (year, month, day),
        _ => return None,
    };
    Some((format!("{:04}-{:02}-{:02}", digits(year, 4)?, digits(month, 2)?, digits(day, 2)?), clock))
}

/// Parses a date with an English month name at the start of a text. Returns it in ISO format, with the rest of the text.
fn parse_named_month_date(text: &str) -> Option<(String, &str)> {
    let (day, rest) =
        MONTH_NAME_FORMATS.iter().find_map(|form| NaiveDate::parse_and_remainder(text, form).ok())?;
    let clock = if rest.is_empty() { rest } else { rest.strip_prefix(' ')? };
    (day.year() >= 1000).then(|| (day.to_string(), clock))
}

/// Returns whether a cell is a number, possibly with a unit or currency symbol, or a date with a two-digit year.
fn resembles_number_or_date(cell: &str) -> bool {
    let is_symbol = |character: char| "$€£¥₹%".contains(character) || character.is_whitespace();
    let amount = match cell.rsplit_once(' ') {
        Some((amount, unit)) if unit.len() <= 3 && unit.chars().all(char::is_alphabetic) => amount,
        _ => cell.trim_start_matches('-').trim_matches(is_symbol),
    };
    let is_short_date = |character: char| {
        let parts = || cell.split(' ').take(1).flat_map(|day| day.split(character));
        parts().count() == 3
            && parts().all(|part| digits(part, 2).is_some() && (character == '/' || part.len() == 2))
    };
    SPELLINGS[..2].iter().any(|spelling| spelling.normalize(amount).is_some())
        || ['/', '.', '-'].into_iter().any(is_short_date)
}

fn normalize_time(text: &str, order: LocaleSpelling) -> Option<String> {
    let (day, clock) = parse_numeric_date(text, order).or_else(|| parse_named_month_date(text))?;
    if clock.is_empty() {
        return parse_date(&day).map(|_| day);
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
    ParsedTime::parse_rfc3339(&time).map(|_| time)
}

/// Returns whether a cell is a number, a timestamp or a boolean in any spelling.
pub(super) fn is_typed(cell: &str) -> bool {
    ["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(cell.trim_ascii()))
        || cell.bytes().any(|byte| byte.is_ascii_digit())
            && (ParsedTime::parse_rfc3339(cell.trim_ascii()).is_some()
                || SPELLINGS.iter().any(|spelling| spelling.normalize(cell).is_some()))
}

/// The observations of one CSV column's cells, from which its type and spelling are inferred.
#[derive(Debug, Clone)]
pub(super) struct ColumnObservations {
    plain: Inference,
    /// The observations under each spelling in [`SPELLINGS`]. An entry becomes `None` once a cell does not match that spelling.
    by_spelling: [Option<SpellingObservations>; 4],
    has_values: bool,
    /// Whether some cell is not a number or a short date, even if units are ignored.
    has_words: bool,
    has_points: bool,
    has_commas: bool,
    /// An example of an ambiguous cell: one that two spellings read differently, or that has spaces or commas between its digits.
    ambiguous_example: Option<String>,
}

#[derive(Debug, Clone, Default)]
struct SpellingObservations {
    inference: Inference,
    changes_cells: bool,
    has_fractions: bool,
}

/// The decision on how to read the cells of a CSV column.
#[derive(Default)]
pub(super) struct ColumnInterpretation<'a> {
    /// The inference that gives the column's type, or `None` to read the column as text.
    pub(super) inference: Option<&'a Inference>,
    pub(super) spelling: Option<LocaleSpelling>,
    /// A warning about this decision, worded to follow the column's name.
    pub(super) warning: Option<String>,
}

/// The evidence from the rest of the file that helps to choose a column's spelling.
#[derive(Clone, Copy)]
pub(super) struct SpellingHints {
    pub(super) delimiter: u8,
    /// The decimal separator, if some columns prove it and none contradicts it.
    pub(super) decimal: Option<LocaleSpelling>,
}

impl SpellingHints {
    pub(super) fn from_columns<'a>(
        delimiter: u8,
        columns: impl Iterator<Item = &'a ColumnObservations>,
    ) -> Self {
        let mut proven = columns.filter_map(|column| match &column.by_spelling {
            [Some(point), None, ..] if point.has_fractions => Some(LocaleSpelling::Point),
            [None, Some(comma), ..] if comma.has_fractions => Some(LocaleSpelling::Comma),
            _ => None,
        });
        Self { delimiter, decimal: proven.next().filter(|first| proven.all(|other| other == *first)) }
    }
}

impl Default for ColumnObservations {
    fn default() -> Self {
        Self {
            plain: Inference::default(),
            by_spelling: SPELLINGS.map(|_| Some(SpellingObservations::default())),
            has_values: false,
            has_words: false,
            has_points: false,
            has_commas: false,
            ambiguous_example: None,
        }
    }
}

impl ColumnObservations {
    pub(super) fn has_values(&self) -> bool {
        self.has_values
    }

    pub(super) fn observe(&mut self, cell: &str) {
        self.plain.observe_cell(cell);
        self.has_values = true;
        self.has_words = self.has_words || !resembles_number_or_date(cell);
        let mut values = SPELLINGS.map(|_| None);
        for ((spelling, slot), value) in SPELLINGS.into_iter().zip(&mut self.by_spelling).zip(&mut values) {
            *value = slot.as_ref().and_then(|_| spelling.normalize(cell));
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
        let is_ambiguous = values[2] != values[3]
            || values[1].as_ref().is_some_and(|normalized| normalized != cell.trim_ascii())
            || values[0].is_some() && cell.contains(',');
        if is_ambiguous && self.ambiguous_example.is_none() {
            self.ambiguous_example = Some(excerpt(cell.as_bytes()));
        }
    }

    pub(super) fn has_doubtful_numbers(&self, context: SpellingHints) -> bool {
        self.by_spelling[1].is_some()
            && self.interpretation(context, &ReadOptions::default()).warning.is_some()
    }

    pub(super) fn keep_times_as_text(&mut self) {
        self.plain.keep_times_as_text();
        self.by_spelling[2..].fill(None);
    }

    pub(super) fn interpretation(
        &self,
        context: SpellingHints,
        options: &ReadOptions,
    ) -> ColumnInterpretation<'_> {
        let plain = ColumnInterpretation { inference: Some(&self.plain), ..ColumnInterpretation::default() };
        let example = self.ambiguous_example.as_deref().unwrap_or_default();
        let spelled = |spelling: LocaleSpelling| match &self.by_spelling[spelling as usize] {
            Some(observed) if !observed.changes_cells => {
                ColumnInterpretation { inference: Some(&self.plain), ..ColumnInterpretation::default() }
            }
            Some(observed) if !observed.inference.data_type().is_string() => ColumnInterpretation {
                inference: Some(&observed.inference),
                spelling: Some(spelling),
                warning: None,
            },
            Some(_) => ColumnInterpretation::default(),
            None => {
                let warning = "has values that are not spelled as the options say, and is read as text";
                ColumnInterpretation { warning: Some(warning.to_owned()), ..ColumnInterpretation::default() }
            }
        };
        let guessed = |spelling: LocaleSpelling| {
            let value = spelling.normalize(example).unwrap_or_default();
            let warning = format!(
                "is read with {example} as {value}; state decimal => '.' or ',', or all_varchar => true"
            );
            let reading = spelled(spelling);
            ColumnInterpretation { warning: reading.spelling.map(|_| warning), ..reading }
        };
        let text = |kind: &str, option: &str| ColumnInterpretation {
            warning: Some(format!(
                "has ambiguous {kind} such as {example}, and is read as text; state {option}"
            )),
            ..ColumnInterpretation::default()
        };
        let has_commas_between = context.delimiter == b',';
        match (&self.by_spelling, options.decimal, options.dates) {
            _ if options.is_all_text => ColumnInterpretation::default(),
            _ if !self.has_values => plain,
            ([Some(_), ..] | [_, Some(_), ..], Some(stated), _) => spelled(stated),
            ([_, _, Some(_), _] | [.., Some(_)], _, Some(stated)) => spelled(stated),
            // If no value has a fraction, `100,200,300` could equally be a list.
            ([Some(point), None, ..], ..) if self.has_commas && !point.has_fractions => {
                text("numbers", "decimal => '.' if its commas separate thousands")
            }
            ([Some(_), None, ..], ..) => spelled(LocaleSpelling::Point),
            ([None, Some(comma), ..], ..) => match (comma.has_fractions, has_commas_between) {
                (true, false) => spelled(LocaleSpelling::Comma),
                (false, true) => text("numbers", "decimal => ',' if they are numbers"),
                _ => guessed(LocaleSpelling::Comma),
            },
            ([Some(point), Some(_), ..], ..) => match context.decimal {
                _ if self.ambiguous_example.is_none() || !point.changes_cells && has_commas_between => plain,
                None if !point.changes_cells && context.delimiter != b';' => plain,
                Some(LocaleSpelling::Comma) if self.has_commas && !self.has_points => {
                    spelled(LocaleSpelling::Comma)
                }
                Some(decimal) if self.has_commas || self.has_points => guessed(decimal),
                _ => text("numbers", "decimal => '.' or decimal => ','"),
            },
            ([_, _, Some(_), Some(_)], ..) if self.ambiguous_example.is_some() => {
                text("dates", "dates => 'dmy' or dates => 'mdy'")
            }
            ([_, _, Some(_), Some(_)], ..) => {
                let reading = spelled(LocaleSpelling::DayFirst);
                ColumnInterpretation {
                    spelling: reading.spelling.and(Some(LocaleSpelling::EitherOrder)),
                    ..reading
                }
            }
            ([_, _, Some(_), _], ..) => spelled(LocaleSpelling::DayFirst),
            ([.., Some(_)], ..) => spelled(LocaleSpelling::MonthFirst),
            _ if !self.has_words
                && self.plain.data_type().is_string()
                && self.plain.text_fallback_warnings("").is_empty() =>
            {
                let warning = "has numbers with units, or years of two digits, and is read as text";
                ColumnInterpretation { warning: Some(warning.to_owned()), ..plain }
            }
            _ => plain,
        }
    }
}
