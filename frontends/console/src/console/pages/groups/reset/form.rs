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
        let (mut form, mut shown) = (ResetForm::default(), String::new());
        for (field, value) in fields {
            let value = value.trim().to_owned();
            match &**field {
                "topic" => drop(form.topics.insert(value)),
                "to" => form.to = value,
                "shown" => shown = value,
                "time" => form.time = value,
                "by" => form.by = value,
                "offset" => form.offset = value,
                "group" => form.group = value,
                _ => {}
            }
        }
        form.select_typed(&shown);
        form
    }

    /// Typing into the field of a choice selects that choice. Only the field of the choice that the
    /// page has `shown` can be filled in without typing, because the others are cleared here.
    fn select_typed(&mut self, shown: &str) {
        let fields = [
            ("time", &mut self.time),
            ("by", &mut self.by),
            ("offset", &mut self.offset),
            ("group", &mut self.group),
        ];
        let typed = fields
            .iter()
            .filter(|(choice, text)| *choice != shown && !text.is_empty());
        let typed = Vec::from_iter(typed.map(|(choice, _)| *choice));
        if let Some(choice) = typed.first().filter(|_| !typed.contains(&&*self.to)) {
            self.to = (*choice).to_owned();
        }
        for (choice, text) in fields {
            if choice != self.to {
                text.clear();
            }
        }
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
    let parsed = position(text)
        .ok()
        .filter(|parsed| parsed.time_ms().is_some());
    let wrong = "Enter a time such as 2026-12-20 13:30 UTC, or a duration ago such as 2h.";
    parsed.ok_or_else(|| wrong.to_owned())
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
    fn typing_into_a_field_selects_its_choice() {
        let at = |position| Ok(Some(FormTarget::At(position)));
        let two_hours = at(Position::Ago(7_200_000));
        assert_eq!(to(&[("time", "2h")]), two_hours);
        assert_eq!(to(&[("to", "earliest"), ("time", "2h")]), two_hours);
        let switched = [("to", "earliest"), ("shown", "time"), ("time", "2h")];
        assert_eq!(to(&switched), at(Position::At(StartPosition::Earliest)));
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
