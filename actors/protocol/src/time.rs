//! The wall clock, and times as Jupyter writes them. Pure cores get the time as a parameter instead.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The last second of the year 9999, after which RFC 3339 has no form.
const LATEST: Duration = Duration::from_secs(253_402_300_799);

/// The time since the Unix epoch; zero on a clock that is set before it.
pub fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// [`now`] in microseconds.
pub fn now_us() -> u64 {
    u64::try_from(now().as_micros()).unwrap_or(u64::MAX)
}

/// [`now`] in milliseconds.
pub fn now_ms() -> u64 {
    now_us() / 1000
}

/// Formats Unix microseconds as `YYYY-MM-DDTHH:MM:SS.ffffffZ`: always a fraction and always `Z`, because
/// jupyter_server's gateway client parses exactly `%Y-%m-%dT%H:%M:%S.%fZ` and fails on anything else.
pub fn iso8601(unix_micros: u64) -> String {
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(unix_micros).min(LATEST)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_days_are_formatted_with_a_full_fraction() {
        let cases = [
            (0, "1970-01-01T00:00:00.000000Z"),
            (951_782_400_000_000, "2000-02-29T00:00:00.000000Z"),
            (1_078_012_799_999_999, "2004-02-28T23:59:59.999999Z"),
            (1_772_323_200_000_001, "2026-03-01T00:00:00.000001Z"),
            (4_107_542_400_000_000, "2100-03-01T00:00:00.000000Z"),
            (u64::MAX, "9999-12-31T23:59:59.000000Z"),
        ];
        for (micros, expected) in cases {
            assert_eq!(iso8601(micros), expected);
        }
    }
}
