//! The times at which recurring timers fire.

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Seconds, Year},
};
use evener_core::{
    common::Timestamp,
    events::{
        Event,
        timer::{CRON_BYTES_MAX, DUE_MAX, Due, INTERVAL_MIN, Recurrence, occurrence_id},
    },
};
use jiff::tz::TimeZone;
use uuid::Uuid;

struct Calendar(Cron, TimeZone);

impl Calendar {
    fn new(expression: &str, zone: &str) -> Result<Self, String> {
        if expression.len() > CRON_BYTES_MAX {
            return Err(format!("the cron expression is longer than {CRON_BYTES_MAX} bytes (cron_bytes_max)"));
        }
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        let cron = parser.fixed_time_rule(FixedTimeRule::NoWildcard).build().parse(expression).map_err(|error| {
            format!(
                "the cron expression {expression:?} is invalid ({error}); its five fields are minute 0-59, hour 0-23, \
                 day 1-31, month 1-12 and weekday 0-7, and ranges must ascend"
            )
        })?;
        let unknown = |_| format!("the time zone {zone:?} is unknown; give an IANA name, such as Europe/Berlin");
        Ok(Self(cron, TimeZone::get(zone).map_err(unknown)?))
    }

    /// Returns the first occurrence at or after a time.
    fn first(&self, from: Timestamp) -> Option<Timestamp> {
        let from = instant(Timestamp(from.0.next_multiple_of(1_000)))?.to_zoned_datetime(self.1.clone());
        let found = self.0.find_next_occurrence(&from, true).ok()?;
        found.timestamp().as_millisecond().try_into().ok().map(Timestamp)
    }

    /// Returns the last occurrence from `due` to `now`. Searching only forwards keeps it consistent with `first`.
    fn last(&self, mut due: Timestamp, mut now: Timestamp) -> Timestamp {
        while due < now {
            let middle = Timestamp(due.0.midpoint(now.0));
            match self.first(Timestamp(middle.0 + 1)).filter(|next| *next <= now) {
                Some(next) => due = next,
                None => now = middle,
            }
        }
        due
    }
}

fn instant(time: Timestamp) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_millisecond(time.0.try_into().ok()?).ok()
}

/// Returns the first due time of a timer that is set now.
///
/// # Errors
///
/// What is wrong with its recurrence.
pub fn first_due(due: &Due, now: Timestamp) -> Result<Timestamp, String> {
    match due {
        Due::Recurring(Recurrence::Every(interval) | Recurrence::Restarted(interval), _)
            if *interval < INTERVAL_MIN =>
        {
            Err(format!("the interval is shorter than {INTERVAL_MIN:?} (timer_interval_min)"))
        }
        Due::Recurring(Recurrence::Cron { expression, zone }, _) => Calendar::new(expression, zone)?
            .first(due.at(now))
            .ok_or_else(|| format!("the cron expression {expression:?} matches no future date")),
        _ => Ok(due.at(now)),
    }
}

/// Returns the latest time at which a timer with this recurrence and start can next be due.
pub(crate) fn latest_due(due: &Due, now: Timestamp) -> Option<Timestamp> {
    let Due::Recurring(recurrence, _) = due else { return None };
    let from_now = first_due(&Due::Recurring(recurrence.clone(), None), Timestamp(now.0 + 1)).ok()?;
    Some(first_due(due, now).ok()?.max(from_now))
}

/// Turns the event of a timer that is due into its latest occurrence, and returns the time of the next one, if any.
pub(crate) fn occur(
    event: &mut Event,
    recurrence: &Recurrence,
    due: Timestamp,
    now: Timestamp,
) -> Result<Option<Timestamp>, String> {
    let (latest, next) = match recurrence {
        Recurrence::Every(interval) | Recurrence::Restarted(interval) => {
            let latest = Timestamp(now.0 - (now.0 - due.0) % Timestamp(0).after(*interval).0);
            (latest, Some(latest.after(*interval)))
        }
        Recurrence::Cron { expression, zone } => {
            let calendar = Calendar::new(expression, zone)?;
            (calendar.last(due, now), calendar.first(Timestamp(now.0 + 1)))
        }
    };
    let given = occurrence_id(&event.given_id.take().unwrap_or_else(|| event.id.to_string()), latest);
    event.id = Uuid::new_v5(&Event::NAMESPACE, &[event.source.as_bytes(), &[0], given.as_bytes()].concat());
    (event.given_id, event.time) = (Some(given), instant(latest).map(|time| time.to_string()));
    Ok(next.filter(|next| *next <= DUE_MAX))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn time(text: &str) -> Timestamp {
        Timestamp(format!("2027-{text}:00Z").parse::<jiff::Timestamp>().unwrap().as_millisecond().unsigned_abs())
    }

    fn berlin(expression: &str) -> Recurrence {
        Recurrence::cron(expression.into(), "Europe/Berlin".into())
    }

    #[test]
    fn a_fixed_time_fires_once_on_the_days_when_the_clocks_change_and_a_wildcard_follows_real_time() {
        for (expression, from, expected) in [
            ("30 2 * * *", "03-27T00:00", ["03-27T01:30", "03-28T01:00", "03-29T00:30"]),
            ("30 2,14 * * *", "10-31T00:00", ["10-31T00:30", "10-31T13:30", "11-01T01:30"]),
            ("30 * * * *", "03-28T00:00", ["03-28T00:30", "03-28T01:30", "03-28T02:30"]),
            ("30 * * * *", "10-31T00:00", ["10-31T00:30", "10-31T01:30", "10-31T02:30"]),
            ("0 9 1 * MON", "03-22T08:00", ["03-22T08:00", "03-29T07:00", "04-01T07:00"]),
        ] {
            let mut due = first_due(&Due::Recurring(berlin(expression), None), time(from)).unwrap();
            for expected in expected {
                assert_eq!(due, time(expected), "{expression} at {expected}");
                // The leader may come to it within the repeated hour.
                let now = due.after(Duration::from_secs(45 * 60));
                due = occur(&mut Event::default(), &berlin(expression), due, now).unwrap().unwrap();
            }
        }
    }

    #[test]
    fn of_missed_occurrences_only_the_latest_fires() {
        for recurrence in [berlin("0 9 * * *"), Recurrence::Every(Duration::from_secs(86_400))] {
            let mut event = Event::default();
            let next = occur(&mut event, &recurrence, time("01-01T08:00"), time("01-05T07:59"));
            assert_eq!((event.time.as_deref(), next), (Some("2027-01-04T08:00:00Z"), Ok(Some(time("01-05T08:00")))));
        }
    }

    #[test]
    fn p10_an_invalid_recurrence_names_its_fault() {
        for (recurrence, why) in [
            (Recurrence::Every(Duration::from_millis(999)), "timer_interval_min"),
            (berlin(&"1,".repeat(129)), "cron_bytes_max"),
            (berlin("* * * * * *"), "five fields"),
            (berlin("0 0 30 2 *"), "no future date"),
            (Recurrence::cron("* * * * *".into(), "Berlin".into()), "IANA"),
        ] {
            let error = first_due(&Due::Recurring(recurrence, None), time("01-01T00:00")).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
