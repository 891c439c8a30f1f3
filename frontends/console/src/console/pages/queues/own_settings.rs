//! The settings that a declared queue has itself, under the names that `tidelog queue` uses.

pub use tidelog_catalog::setting_table::{ALL, Input, Setting as OwnSetting};
use tidelog_catalog::setting_table::{changeable, find_changeable};
use tidelog_values::units::plain_number;

/// Checks a value that a user has typed, and removes its unit.
///
/// # Errors
/// Returns a sentence for the user if the name or the value is invalid.
pub fn parse(name: &str, typed: &str) -> Result<String, String> {
    let typed = typed.trim();
    match find_changeable(name).map(|setting| setting.input) {
        Some(Input::Text) => Ok(typed.to_owned()),
        Some(Input::Flag) if matches!(typed, "true" | "false") => Ok(typed.to_owned()),
        Some(Input::Flag) => Err(format!("{name} must be true or false.")),
        Some(Input::Number(max)) => {
            let number = plain_number(name, typed).map_err(|error| format!("{name} {error}."))?;
            let number = number.map_or(typed.parse().ok(), |number| u64::try_from(number).ok());
            let invalid = || format!("{name} must be a whole number from 0 to {max}.");
            let number = number.filter(|number| *number <= max);
            Ok(number.ok_or_else(invalid)?.to_string())
        }
        Some(Input::Fixed) | None => {
            let known: Vec<&str> = changeable().map(|setting| setting.name).collect();
            Err(format!(
                "{name} cannot be set here. The settings are {}.",
                known.join(", ")
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_have_units_and_must_be_in_range() {
        assert_eq!(parse("delay.ms", " 90s ").as_deref(), Ok("90000"));
        assert_eq!(parse("dead.letter.exchange", "").as_deref(), Ok(""));
        for (name, typed) in [
            ("delay.ms", "-1"),
            ("max.priority", "256"),
            ("max.length", ""),
            ("ordered", "yes"),
            ("overflow", "refuse"),
        ] {
            assert!(parse(name, typed).unwrap_err().starts_with(name));
        }
    }
}
