//! Parses and formats quota values.

use crate::units::size_bytes;

/// Parses a number greater than zero.
///
/// # Errors
/// Returns a message that describes the expected value, as do the other parsers in this module.
pub fn positive(text: &str) -> Result<f64, String> {
    let number = text.trim().parse::<f64>().ok();
    let number = number.filter(|number| number.is_finite() && *number > 0.0);
    number
        .ok_or_else(|| "must be a number above 0; use `quota remove` to remove a quota".to_owned())
}

/// Parses a whole number greater than zero.
///
/// # Errors
/// Returns a message that describes the expected value.
pub fn whole(text: &str) -> Result<f64, String> {
    let number = positive(text)?;
    if number.fract() != 0.0 {
        return Err("must be a whole number".to_owned());
    }
    Ok(number)
}

/// Parses `50%` or `50`.
///
/// # Errors
/// Returns a message that describes the expected value.
pub fn percentage(text: &str) -> Result<f64, String> {
    positive(text.trim().trim_end_matches('%'))
}

/// Parses a rate in bytes per second: `10MB` or `10MB/s`.
///
/// # Errors
/// Returns a message that describes the expected value.
pub fn rate(text: &str) -> Result<f64, String> {
    let text = text.trim().trim_end_matches("/s");
    if !text.contains(char::is_alphabetic) {
        return whole(text);
    }
    match size_bytes(text) {
        Ok(0) => positive("0"),
        Ok(bytes) => Ok(bytes as f64),
        Err(error) => Err(error.to_string()),
    }
}

/// Formats `bytes` in the shortest form that is exact.
pub fn size(bytes: f64) -> String {
    const UNITS: [(f64, &str); 6] = [
        (1e9, "GB"),
        (1_073_741_824.0, "GiB"),
        (1e6, "MB"),
        (1_048_576.0, "MiB"),
        (1e3, "kB"),
        (1_024.0, "KiB"),
    ];
    let fits = |unit: &&(f64, &str)| bytes >= unit.0 && bytes % unit.0 == 0.0;
    match UNITS.iter().find(fits) {
        Some((unit, name)) => format!("{}{name}", bytes / unit),
        None => bytes.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_values_round_trip() {
        for (input, bytes, formatted) in [
            ("10MB", 1e7, "10MB"),
            ("1MiB/s", 1_048_576.0, "1MiB"),
            ("1500", 1_500.0, "1500"),
            ("0.5GB", 5e8, "500MB"),
        ] {
            assert_eq!(rate(input), Ok(bytes), "{input}");
            assert_eq!(size(bytes), formatted);
        }
        assert_eq!(percentage("50%"), Ok(50.0));
        for invalid in ["0", "0MB", "-1", "much", "1.5", "10%", "inf"] {
            rate(invalid).unwrap_err();
        }
    }
}
