//! Translates an Apache Kafka `server.properties` file into this broker's settings.
//!
//! Each line that has a counterpart is applied, usually under the same name. Lines that are safe to
//! ignore are ignored and logged once. A line that would be dangerous to ignore prevents startup,
//! unless the corresponding setting is configured elsewhere (`--set`, the environment or another
//! line).

mod members;
mod names;
#[cfg(test)]
mod tests;

pub use names::instead_of;

use super::check::{broker_setting, written};
use super::file::Given;
use super::{setting_of, shown};
use members::Members;
use names::Counterpart;
use std::collections::{BTreeSet, HashMap};
use std::fmt;

/// One setting in the file, and its translation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// The line number, starting at 1.
    pub number: usize,
    pub name: String,
    pub became: Became,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Became {
    /// Translated to these settings and values.
    Settings(Vec<(String, String)>),
    /// Nothing to set, because the broker already behaves this way.
    Met(&'static str),
    /// Ignored, because the named setting takes precedence.
    Behind(&'static str),
    /// Ignored, because the same name appears again on this later line.
    Repeated(usize),
    /// Ignored, because there is no counterpart.
    LeftOut,
    /// Ignored. Kafka does not know the name either, but has this similar one.
    Misspelt(&'static str),
    Refused(Refusal),
}

/// Why a line prevents the broker from starting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    text: String,
    /// The setting that lifts the rejection if it is configured elsewhere.
    unless: Option<&'static str>,
}

impl Became {
    fn one(name: &str, value: &str) -> Became {
        Became::Settings(vec![(name.to_owned(), value.to_owned())])
    }

    fn refused(reason: impl Into<String>, unless: Option<&'static str>) -> Became {
        Became::Refused(Refusal {
            text: reason.into(),
            unless,
        })
    }
}

/// The last value of each name in a file.
struct Values(HashMap<String, (usize, String)>);

impl Values {
    /// The trimmed value, since Kafka ignores surrounding whitespace. Empty if the file does not
    /// have the name.
    fn of(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |(_, value)| value.trim())
    }

    fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }
}

/// The items of a comma-separated list.
fn parts(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
}

/// Whether any of these settings exists only in Kafka.
pub fn is_kafkas(given: &[Given]) -> bool {
    given.iter().any(|g| names::instead_of(&g.name).is_some())
}

/// Translates each setting of a file.
pub fn translate(given: Vec<Given>) -> Vec<Line> {
    let last = given
        .iter()
        .map(|g| (g.name.clone(), (g.line, g.value.clone())));
    let values = Values(last.collect());
    let members = Members::of(&values);
    let became = |given: &Given| match values.0.get(&given.name) {
        Some((line, _)) if *line != given.line => Became::Repeated(*line),
        // The rest of a controller-only file configures a different kind of process.
        _ if members.are_controllers_only() && given.name != "process.roles" => Became::LeftOut,
        _ => {
            let became = meaning(&given.name, &values, &members);
            checked(&given.name, became, &values)
        }
    };
    let line = |given: Given| {
        let mut became = became(&given);
        if let Became::Refused(refusal) = &mut became {
            let value = shown(&given.name, &given.value);
            refusal.text = format!("{} = {value}: {}", given.name, refusal.text);
        }
        Line {
            number: given.line,
            name: given.name.escape_debug().to_string(),
            became,
        }
    };
    given.into_iter().map(line).collect()
}

fn meaning(name: &str, values: &Values, members: &Members<'_>) -> Became {
    let value = values.of(name);
    let counterpart = names::counterpart(name);
    let ours = match counterpart {
        Some(Counterpart::Named(ours)) => Some(ours),
        _ => broker_setting(name).map(|setting| setting.name),
    };
    if let Some(ours) = ours
        && let Some(reason) = no_plain_text(value, ours)
    {
        return Became::refused(reason, Some(ours));
    }
    if let Some(became) = members.became(name) {
        return became;
    }
    // In Kafka, this setting holds users and passwords, or the broker's own inter-broker
    // credentials.
    if name.ends_with(names::JAAS) && value.contains(" user_") {
        return Became::refused(names::USERS, Some("first.user"));
    }
    match counterpart {
        Some(Counterpart::Named("data.dir")) => folder(name, values),
        Some(Counterpart::Named(ours)) => Became::one(ours, value),
        Some(Counterpart::Always(reason)) => Became::Met(reason),
        Some(Counterpart::Missing(harmless, _)) if harmless.contains(&value) => {
            Became::Met("this value enables nothing")
        }
        Some(Counterpart::Missing(_, reason)) => Became::refused(reason, None),
        // Kafka's default, which means unlimited.
        None if (name, value) == ("queued.max.request.bytes", "-1") => {
            Became::Met("Tidelog always limits request memory")
        }
        None if setting_of(name).is_some() => Became::one(name, value),
        None => names::misspelt(name).map_or(Became::LeftOut, Became::Misspelt),
    }
}

/// Why a value cannot be taken literally, if that is the case.
fn no_plain_text(value: &str, ours: &str) -> Option<String> {
    let provided = value
        .split_once("${")
        .and_then(|(_, rest)| rest.split_once('}'));
    if let Some((inner, _)) = provided.filter(|(inner, _)| inner.contains(':')) {
        let variable = super::variable_of(ours);
        return Some(format!(
            "Kafka's config providers are not supported, so ${{{inner}}} cannot be resolved: \
             write the value itself, or set it with the environment variable {variable} or with \
             --set {ours}=…"
        ));
    }
    value
        .starts_with(['"', '\''])
        .then(|| "quotes are part of the value in a properties file: remove them".to_owned())
}

/// Translates `log.dirs`, or `log.dir` if the former is absent.
fn folder(name: &str, values: &Values) -> Became {
    const OURS: &str = "data.dir";
    if name == "log.dir" && values.has("log.dirs") {
        return Became::Behind("log.dirs");
    }
    let folders: Vec<&str> = parts(values.of(name)).collect();
    match folders[..] {
        [] => Became::refused("no directory is specified", Some(OURS)),
        [one] => Became::one(OURS, one),
        [first, ..] => Became::refused(
            format!(
                "Tidelog supports one data directory per broker: combine the disks with RAID \
                 or LVM and specify one directory, such as {first}"
            ),
            Some(OURS),
        ),
    }
}

/// Drops settings that the file also has under their Tidelog name, and validates the values of the
/// others.
fn checked(name: &str, became: Became, values: &Values) -> Became {
    let Became::Settings(mut settings) = became else {
        return became;
    };
    // `broker.id` is also a Kafka name, and is older than `node.id`.
    let is_behind = |ours: &str| ours != name && ours != "broker.id" && values.has(ours);
    settings.retain(|(ours, _)| !is_behind(ours));
    for (ours, value) in &mut settings {
        let Some((kept_name, setting)) = setting_of(ours) else {
            continue;
        };
        match written(setting, value) {
            Ok(kept) => (*ours, *value) = (kept_name, kept),
            Err(reason) => {
                let unless = broker_setting(ours).map(|setting| setting.name);
                return Became::refused(reason, unless);
            }
        }
    }
    if settings.is_empty() {
        Became::Met("the file also sets it under its Tidelog name")
    } else {
        Became::Settings(settings)
    }
}

/// Every setting that the file produces, with its origin in the file. Later settings override
/// earlier ones.
pub fn settings(lines: &[Line]) -> impl Iterator<Item = (&str, &str, String)> {
    let is_silent = !lines.iter().any(|line| line.name == "listeners");
    let default = is_silent.then(|| ("listeners", ":9092", "Kafka's default".to_owned()));
    let of_lines = lines.iter().flat_map(|line| {
        let settings = match &line.became {
            Became::Settings(settings) => &settings[..],
            _ => &[],
        };
        settings.iter().map(|(ours, value)| {
            let renamed = (*ours != line.name).then(|| format!(": {}", line.name));
            let origin = format!("line {}{}", line.number, renamed.unwrap_or_default());
            (ours.as_str(), value.as_str(), origin)
        })
    });
    default.into_iter().chain(of_lines)
}

/// Checks that the file does not require an unsupported feature.
///
/// # Errors
/// Lists every rejected line, except those whose corresponding setting `is_configured` elsewhere.
pub fn check(lines: &[Line], is_given: impl Fn(&str) -> bool) -> Result<(), String> {
    let refused = lines.iter().filter_map(|line| match &line.became {
        Became::Refused(refusal) if !refusal.unless.is_some_and(&is_given) => {
            Some(format!("line {}: {}", line.number, refusal.text))
        }
        _ => None,
    });
    let refused: Vec<String> = refused.collect();
    match &refused[..] {
        [] => Ok(()),
        [one] => Err(one.clone()),
        all => Err(format!(
            "this Apache Kafka properties file cannot be used unchanged:\n  {}",
            all.join("\n  ")
        )),
    }
}

/// The sorted names of the ignored settings, for the startup log.
pub fn left_out(lines: &[Line]) -> Option<String> {
    let left_out = lines.iter().filter(|line| line.became == Became::LeftOut);
    let names: BTreeSet<&str> = left_out.map(|line| line.name.as_str()).collect();
    let names: Vec<&str> = names.into_iter().collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Describes the likely mistakes in a file: misspelled and repeated names.
pub fn slips(lines: &[Line]) -> Option<String> {
    let is_slip = |line: &&Line| matches!(line.became, Became::Misspelt(_) | Became::Repeated(_));
    let slips = lines.iter().filter(is_slip);
    let slips = slips.map(|line| format!("line {}: {}: {}", line.number, line.name, line.became));
    let slips: Vec<String> = slips.collect();
    (!slips.is_empty()).then(|| slips.join("; "))
}

/// Hides values that are secrets.
impl fmt::Debug for Became {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Became {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Became::Settings(settings) => {
                let shown = settings
                    .iter()
                    .map(|(name, value)| format!("{name} = {}", shown(name, value)));
                f.write_str(&shown.collect::<Vec<_>>().join(", "))
            }
            Became::Met(reason) => write!(f, "nothing to set: {reason}"),
            Became::Behind(other) => write!(f, "overridden by {other}"),
            Became::Repeated(line) => write!(f, "overridden by line {line}"),
            Became::LeftOut => f.write_str("ignored"),
            Became::Misspelt(meant) => write!(f, "ignored: did you mean {meant}?"),
            Became::Refused(_) => f.write_str("ignored: configured elsewhere"),
        }
    }
}
