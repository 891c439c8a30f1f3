//! What the settings pages of topics, queues and brokers share.

use crate::console::format::setting_value;
use askama::Template;
use tidelog_client::{ConfigChange, ConfigDescription, ConfigSource};
use tidelog_values::units::plain_number;

/// A table of settings, each with a link to the page that changes it.
#[derive(Template)]
#[template(path = "settings_table.html")]
pub struct SettingsTable {
    pub rows: Vec<ConfigDescription>,
    /// The URL of the topic, queue or broker.
    pub resource_url: String,
    /// The source of the values that are set on this very resource.
    pub own_source: ConfigSource,
    pub may_change: bool,
}

/// The table's own template escapes its values, so a page embeds the result unchanged.
impl askama::filters::HtmlSafe for SettingsTable {}

/// Says where a value comes from.
pub fn source_label(source: &ConfigSource) -> &'static str {
    match source {
        ConfigSource::Topic => "this topic",
        ConfigSource::Group => "this queue",
        ConfigSource::DynamicBroker => "dynamic broker setting",
        ConfigSource::DynamicDefaultBroker => "dynamic cluster default",
        ConfigSource::StaticBroker => "static broker setting",
        _ => "default",
    }
}

/// Reads a form. `reset` is `yes` if the resource's own value is to be deleted; otherwise `value`
/// is set, and may have a unit.
///
/// # Errors
/// Returns a sentence for the user if the unit does not suit the setting.
pub fn read_change(name: &str, value: &str, reset: &str) -> Result<ConfigChange, String> {
    if reset == "yes" {
        return Ok(ConfigChange::Delete(name.to_owned()));
    }
    let value = value.trim();
    let number = plain_number(name, value).map_err(|error| format!("{name} {error}."))?;
    let value = number.map_or_else(|| value.to_owned(), |number| number.to_string());
    Ok(ConfigChange::Set(name.to_owned(), value))
}

/// A value as it appears in a sentence.
pub fn display_value(name: &str, value: &str) -> String {
    match value {
        "" => "empty".to_owned(),
        _ => setting_value(name, value).unwrap_or_else(|| value.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_have_units() {
        let name = "share.record.lock.duration.ms";
        let set = ConfigChange::Set(name.to_owned(), "90000".to_owned());
        assert_eq!(read_change(name, " 90s ", ""), Ok(set));
        assert_eq!(display_value(name, "90000"), "1 minute 30 seconds");
        assert!(read_change(name, "soon", "").unwrap_err().contains("1h30m"));
        let reset = ConfigChange::Delete(name.to_owned());
        assert_eq!(read_change(name, "soon", "yes"), Ok(reset));
    }
}
