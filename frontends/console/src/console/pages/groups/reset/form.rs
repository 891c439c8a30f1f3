//! The form that selects the target of an offset reset.

use std::collections::BTreeSet;
use tidelog_client::StartPosition;
use tidelog_ops::position::{Position, position};

/// The submitted fields, kept as text so that none is lost when one is invalid.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ResetForm {
    /// Empty for all topics.
    pub topics: BTreeSet<String>,
    /// The selected kind of target; initially empty.
    pub to: String,
    pub time: String,
    pub by: String,
    pub offset: String,
    pub group: String,
}

#[derive(Debug, PartialEq, Eq)]
pub enum FormTarget {
    At(Position),
    /// The offsets of another group.
    Group(String),
}

impl ResetForm {
    pub fn read(fields: &[(String, String)]) -> ResetForm {
        let mut form = ResetForm::default();
        for (field, value) in fields {
            let value = value.trim().to_owned();
            match &**field {
                "topic" => drop(form.topics.insert(value)),
                "to" => form.to = value,
                "time" => form.time = value,
                "by" => form.by = value,
                "offset" => form.offset = value,
                "group" => form.group = value,
                _ => {}
            }
        }
        form
    }

    pub fn has(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }

    /// The reset target; `None` until one is selected.
    ///
    /// # Errors
    /// Returns a message that describes the expected input.
    pub fn to(&self) -> Result<Option<FormTarget>, String> {
        let to = match &*self.to {
            "" => return Ok(None),
            "earliest" => Position::At(StartPosition::Earliest),
            "latest" => Position::At(StartPosition::Latest),
            "time" => time(&self.time)?,
            "by" => by(&self.by)?,
            "offset" => match self.offset.parse() {
                Ok(offset @ 0..) => Position::At(StartPosition::Offset(offset)),
                _ => return Err("Enter an offset of 0 or more.".to_owned()),
            },
            "group" if self.group.is_empty() => {
                return Err("Enter the name of the other group.".to_owned());
            }
            "group" => return Ok(Some(FormTarget::Group(self.group.clone()))),
            _ => return Err("Select a position to reset to.".to_owned()),
        };
        Ok(Some(FormTarget::At(to)))
    }
}

fn time(text: &str) -> Result<Position, String> {
    let parsed = position(text).ok();
    let is_time = |parsed: &Position| {
        matches!(
            parsed,
            Position::Ago(_) | Position::At(StartPosition::Timestamp(_))
        )
    };
    let wrong = "Enter a UTC time such as 2026-12-20 13:30, or a duration ago such as 2h.";
    parsed.filter(is_time).ok_or_else(|| wrong.to_owned())
}

fn by(text: &str) -> Result<Position, String> {
    match text.parse::<i64>() {
        Ok(count @ 1..) => Ok(Position::Forward(count)),
        Ok(count @ ..=-1) if count > i64::MIN => Ok(Position::Back(-count)),
        _ => Err("Enter a number of records, such as -100 to read the last 100 again.".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to(fields: &[(&str, &str)]) -> Result<Option<FormTarget>, String> {
        let fields = fields
            .iter()
            .map(|(f, v)| ((*f).to_owned(), (*v).to_owned()));
        ResetForm::read(&fields.collect::<Vec<_>>()).to()
    }

    #[test]
    fn each_choice_has_its_own_field() {
        let at = |position| Ok(Some(FormTarget::At(position)));
        assert_eq!(to(&[("topic", "a")]), Ok(None));
        let both = [("to", "by"), ("by", " -100 "), ("offset", "7")];
        assert_eq!(to(&both), at(Position::Back(100)));
        assert_eq!(to(&[("to", "by"), ("by", "+5")]), at(Position::Forward(5)));
        let offset = Position::At(StartPosition::Offset(7));
        assert_eq!(to(&[("to", "offset"), ("offset", "7")]), at(offset));
        let two_hours = at(Position::Ago(7_200_000));
        assert_eq!(to(&[("to", "time"), ("time", "2h")]), two_hours);
        let other = Ok(Some(FormTarget::Group("b".to_owned())));
        assert_eq!(to(&[("to", "group"), ("group", "b")]), other);
    }

    #[test]
    fn invalid_input_is_explained() {
        for (choice, value) in [
            ("time", "17"),
            ("time", "soon"),
            ("by", "0"),
            ("by", "all"),
            ("offset", "-1"),
            ("group", " "),
            ("moon", ""),
        ] {
            let message = to(&[("to", choice), (choice, value)]).unwrap_err();
            assert!(message.ends_with('.'), "{choice} {value}: {message}");
        }
    }
}
