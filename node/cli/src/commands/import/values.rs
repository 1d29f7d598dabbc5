//! Times and numbers as people and databases write them. A value with two possible meanings is refused.

use evener_core::common::rfc3339;
use jiff::{Timestamp, civil::DateTime, fmt::strtime, tz::TimeZone};

use super::record::{Problem, is_json};

/// How a file writes times and numbers.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Notation {
    /// Zone of times without an offset, such as UTC, +01:00 or Europe/Berlin
    #[arg(long, value_name = "ZONE", value_parser = zone, allow_hyphen_values = true)]
    time_zone: Option<TimeZone>,
    /// Format of times as for strptime, such as '%d.%m.%Y %H:%M' [default: ISO 8601 or Unix time]
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// Decimal separator for --number; the other one may then group thousands
    #[arg(long, value_name = "SEPARATOR", requires = "numbers")]
    decimal: Option<Decimal>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Decimal {
    Point,
    Comma,
}

impl Notation {
    /// Returns a time in the format of RFC 3339.
    pub(super) fn time(&self, text: &str) -> Result<String, Problem> {
        if rfc3339::check(text).is_ok() {
            return Ok(text.to_owned());
        }
        let wrong = |why: &str, hint: &str| Problem::new(format!("has the time {text:?}, which {why}")).hint(hint);
        let (exact, local) = match &self.time_format {
            Some(format) => match strtime::parse(format, text) {
                Ok(time) if time.year().is_some_and(|year| year < 100) => {
                    return Err(wrong("has no century", "use %y instead of %Y in --time-format"));
                }
                Ok(time) => (time.to_timestamp().ok(), time.to_datetime().ok()),
                Err(error) => {
                    return Err(wrong(&format!("is not {format:?}: {error}"), "correct it, or --time-format"));
                }
            },
            None => (unix_time(text).or_else(|| text.replace(" UTC", "Z").parse().ok()), text.parse::<DateTime>().ok()),
        };
        let time = match (exact, local, &self.time_zone) {
            (Some(exact), ..) => exact,
            (_, Some(local), Some(zone)) => zone.to_ambiguous_timestamp(local).unambiguous().map_err(|_| {
                wrong("a change of the clocks repeats or skips", "write it with its offset: 2026-10-25T02:30:00+01:00")
            })?,
            (_, Some(_), None) => return Err(wrong("has no zone", "name it, as with --time-zone UTC")),
            _ => return Err(wrong("is not valid in ISO 8601", "describe it, as with --time-format '%d/%m/%Y %H:%M'")),
        };
        Ok(time.to_string())
    }

    /// Returns a number in JSON, with all its digits.
    pub(super) fn number(&self, column: &str, text: &str) -> Result<String, Problem> {
        let wrong = |why: &str| {
            let hint = "correct it, or name the decimal separator with --decimal point or --decimal comma";
            Problem::new(format!("has {text:?} in {column:?}, which {why}")).hint(hint)
        };
        let separators: &[char] = match self.decimal {
            Some(Decimal::Point) => &['.'],
            Some(Decimal::Comma) => &[','],
            None => &['.', ','],
        };
        let mut readings: Vec<_> = separators.iter().filter_map(|separator| number(text, *separator)).collect();
        readings.dedup();
        match readings.as_slice() {
            [] => Err(wrong("is not a number")),
            [number] => Ok(number.clone()),
            several => Err(wrong(&format!("may be {}", several.join(" or ")))),
        }
    }
}

/// Converts a number with this decimal separator.
fn number(text: &str, separator: char) -> Option<String> {
    let (sign, text) = match text.strip_prefix(['-', '\u{2212}']) {
        Some(text) => ("-", text),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (whole, fraction) = text.split_at(text.find(separator).unwrap_or(text.len()));
    let groups: Vec<_> = whole.split(['.', ',', '\'', '\u{2019}', ' ', '\u{a0}', '\u{202f}']).collect();
    let is_thousand = |group: &&str| group.len() == 3 && group.bytes().all(|byte| byte.is_ascii_digit());
    let is_grouped = groups.len() == 1 || (groups[0].len() <= 3 && groups[1..].iter().all(is_thousand));
    let json = [sign, &groups.concat(), &fraction.replacen(separator, ".", 1)].concat();
    (is_grouped && whole.starts_with(|c: char| c.is_ascii_digit()) && is_json(&json)).then_some(json)
}

/// Parses seconds, milliseconds, microseconds or nanoseconds since 1970. From 2001 on, the digits tell the unit. From
/// 2033 on they could be a date, such as 2026013108.
fn unix_time(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_recent = whole.starts_with('1') && matches!(whole.len(), 10 | 13 | 16 | 19);
    let nanoseconds = format!("{:0<19.19}", [whole, fraction].concat()).parse().ok().filter(|_| is_recent)?;
    Timestamp::from_nanosecond(nanoseconds).ok()
}

/// Parses the value of `--time-zone`.
fn zone(name: &str) -> Result<TimeZone, String> {
    if name.eq_ignore_ascii_case("UTC") {
        return Ok(TimeZone::UTC);
    }
    if let Some(offset) = strtime::parse("%:z", name).ok().and_then(|time| time.offset()) {
        return Ok(TimeZone::fixed(offset));
    }
    let zone = TimeZone::get(name).ok().filter(|zone| !zone.is_unknown());
    zone.ok_or_else(|| "it must be UTC, an offset such as +01:00, or a zone in /usr/share/zoneinfo".to_owned())
}
