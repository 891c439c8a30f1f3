//! Timestamps for display, always with their time zone. In a template, `{% call parts::time(moment)
//! %}` renders one so that the browser can convert it to the reader's zone.

use jiff::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(Timestamp);

impl Moment {
    /// From milliseconds since the Unix epoch, clamped to the supported date range.
    #[must_use]
    pub fn of_ms(ms: i64) -> Moment {
        let outside = if ms < 0 {
            Timestamp::MIN
        } else {
            Timestamp::MAX
        };
        Moment(Timestamp::from_millisecond(ms).unwrap_or(outside))
    }

    #[must_use]
    pub fn now() -> Moment {
        Moment(Timestamp::now())
    }

    /// Milliseconds since the Unix epoch.
    #[must_use]
    pub fn ms(self) -> i64 {
        self.0.as_millisecond()
    }

    /// The machine-readable form: `2026-01-02T03:04:05Z`.
    #[must_use]
    pub fn iso(&self) -> String {
        self.0.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
    }

    /// `2026-01-02 03:04:05 UTC`.
    #[must_use]
    pub fn text(&self) -> String {
        self.0.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
    }

    /// `2026-01-02T03:04:05.678Z`.
    #[must_use]
    pub fn exact_iso(&self) -> String {
        self.0.strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string()
    }

    /// `2026-01-02 03:04:05.678 UTC`.
    #[must_use]
    pub fn exact_text(&self) -> String {
        self.0.strftime("%Y-%m-%d %H:%M:%S%.3f UTC").to_string()
    }

    /// `03:04 UTC`, for use where the date is obvious.
    #[must_use]
    pub fn clock(&self) -> String {
        self.0.strftime("%H:%M UTC").to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_written_with_its_zone() {
        let moment = Moment::of_ms(1_767_323_045_678);
        assert_eq!(moment.iso(), "2026-01-02T03:04:05Z");
        assert_eq!(moment.text(), "2026-01-02 03:04:05 UTC");
        assert_eq!(moment.exact_iso(), "2026-01-02T03:04:05.678Z");
        assert_eq!(Moment::of_ms(0).exact_text(), "1970-01-01 00:00:00.000 UTC");
        assert_eq!(moment.clock(), "03:04 UTC");
        assert_eq!(moment.ms(), 1_767_323_045_678);
    }

    #[test]
    fn out_of_range_timestamps_are_clamped() {
        assert!(Moment::of_ms(i64::MIN) < Moment::of_ms(-1));
        assert!(Moment::of_ms(i64::MAX).text().starts_with("9999-"));
    }
}
