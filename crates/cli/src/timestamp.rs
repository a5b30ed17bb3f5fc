//! Parsing and formatting of timestamps in command-line arguments and output.

use chronik_env::clock::Clock;
use chronik_env::real::RealClock;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};

/// Parses a time into milliseconds since the Unix epoch.
///
/// Accepts milliseconds (`1764201600000`), a date (`2026-11-27`), or a date and time (`2026-11-27T08:00:00.000`) with
/// an optional `Z` or UTC offset such as `+01:00`. A time without an offset is UTC, as in Kafka's tools. Also
/// accepts `now`, and a time before now such as `-5m` or `-1d12h`.
pub fn parse(text: &str) -> Result<i64, String> {
    let text = text.trim();
    if text == "now" {
        return Ok(RealClock::default().wall_ms());
    }
    if let Some(duration) = text.strip_prefix('-') {
        let is_plain =
            duration.starts_with(|c: char| c.is_ascii_digit()) && duration.chars().all(char::is_alphanumeric);
        let invalid = || format!("invalid relative time {text:?}: expected a value such as -30s, -5m, -1h30m or -7d");
        return parse_ago(duration).ok().filter(|_| is_plain).ok_or_else(invalid);
    }
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        return text.parse().map_err(|_| format!("timestamp {text} is out of range"));
    }
    if let Ok(timestamp) = text.parse::<Timestamp>() {
        return Ok(timestamp.as_millisecond());
    }
    let local: DateTime = text.parse().map_err(|_| {
        format!(
            "invalid time {text:?}: expected milliseconds since the Unix epoch, or a time such as -5m, \
             2026-11-27T08:00:00.000 or 2026-11-27T08:00:00Z"
        )
    })?;
    let zoned = local.to_zoned(TimeZone::UTC).map_err(|e| format!("{text:?}: {e}"))?;
    Ok(zoned.timestamp().as_millisecond())
}

/// Parses a duration such as `P1DT12H` or `PT30M` and returns the current time minus that duration, in milliseconds
/// since the Unix epoch. A day counts as 24 hours.
pub fn parse_ago(text: &str) -> Result<i64, String> {
    let span = text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let duration = span.map_err(|_| format!("invalid duration {text:?}: expected the ISO 8601 format PnDTnHnMnS"))?;
    let ms = i64::try_from(duration.as_millis()).map_err(|_| format!("duration {text:?} is too large"))?;
    // In a ListOffsets request, a negative timestamp would select a special offset such as the end of the log.
    Ok(RealClock::default().wall_ms().saturating_sub(ms).max(0))
}

/// Formats a timestamp as an RFC 3339 time in UTC, or as a plain number if it is outside the supported date range.
pub fn format_utc(timestamp_ms: i64) -> String {
    Timestamp::from_millisecond(timestamp_ms).map_or_else(|_| timestamp_ms.to_string(), |t| format!("{t:.3}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_timestamps() {
        for (text, ms) in [
            ("0", 0),
            ("1764230400000", 1_764_230_400_000),
            ("2025-11-27T08:00:00.000", 1_764_230_400_000),
            ("2025-11-27T08:00:00Z", 1_764_230_400_000),
            ("2025-11-27T09:00:00.000+01:00", 1_764_230_400_000),
            ("2025-11-27", 1_764_201_600_000),
        ] {
            assert_eq!(parse(text), Ok(ms), "{text}");
        }
        for bad in ["", "yesterday", "2025-13-01", "-5"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert_eq!(format_utc(1_764_230_400_000), "2025-11-27T08:00:00.000Z");
    }

    #[test]
    fn relative_times_are_before_now() {
        for (text, seconds) in [("now", 0), ("-90s", 90), ("-5m", 300), ("-1h30m", 5_400), ("-2d", 172_800)] {
            let (earliest, parsed, latest) = (parse("now"), parse(text).map(|ms| ms + seconds * 1000), parse("now"));
            assert!(earliest <= parsed && parsed <= latest, "{text}: {parsed:?}");
        }
        assert_eq!(parse("-99999d"), Ok(0));
        for bad in ["-", "5m", "--5m", "-5x", "-1mo", "-5m ago"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn duration_is_subtracted_from_current_time() {
        let day = 24 * 3_600_000;
        let [now, earlier] = ["PT0S", "P1DT12H"].map(|text| parse_ago(text).expect(text));
        assert!((now - earlier - day * 3 / 2).abs() < day / 24, "{now} {earlier}");
        for bad in ["", "P1M", "yesterday"] {
            assert!(parse_ago(bad).is_err(), "{bad}");
        }
    }
}
