//! Schedules in the syntax of cron, in UTC.

use chrono::{DateTime, Utc};

/// The first time after this one, in Unix seconds; or what is wrong with the schedule.
pub fn next(schedule: &str, after: u64) -> Result<u64, String> {
    let after = DateTime::<Utc>::from_timestamp(after as i64, 0).unwrap_or_default();
    let found = schedule.parse::<croner::Cron>().and_then(|cron| cron.find_next_occurrence(&after, false));
    found.map(|at| at.timestamp().unsigned_abs()).map_err(|error| match error {
        croner::errors::CronError::TimeSearchLimitExceeded => "it names a date that never occurs".to_owned(),
        error => error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_date_is_found_and_an_impossible_one_is_named() {
        assert_eq!(next("0 0 29 2 *", 0), Ok(68_169_600));
        assert_eq!(next("0 0 31 2 *", 0), Err("it names a date that never occurs".to_owned()));
    }
}
