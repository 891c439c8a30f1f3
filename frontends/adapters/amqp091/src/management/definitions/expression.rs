//! Converts the regular expression of a permission to literal names and prefixes. The result never
//! covers a name that the expression does not match.

use tidelog_messaging::Names;

const EXPRESSION_BYTES_MAX: usize = 4096;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reading {
    pub names: Vec<Names>,
    /// Whether the result covers less than the expression, which also matches names that merely
    /// contain one of the texts.
    pub is_narrowed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// The token `.*`, which matches the rest of a name.
    Rest,
    Start,
    End,
    Open,
    Close,
    Or,
}

/// Converts an expression. Returns `None` unless it consists of alternatives, each with at most one
/// group of alternatives. An unescaped period is read as a literal period.
pub fn read(expression: &str) -> Option<Reading> {
    let mut reading = Reading::default();
    // RabbitMQ reads the empty expression as `^$`.
    if expression.is_empty() {
        return Some(reading);
    }
    let mut is_in_group = false;
    let tokens = tokens(expression)?;
    let branches = tokens.split(|token| {
        is_in_group = (is_in_group || *token == Token::Open) && *token != Token::Close;
        *token == Token::Or && !is_in_group
    });
    for branch in branches {
        let position = |wanted| branch.iter().position(|token| *token == wanted);
        match (position(Token::Open), position(Token::Close)) {
            (Some(open), Some(close)) if open < close => {
                for inner in branch[open + 1..close].split(|token| *token == Token::Or) {
                    reading.add(&[&branch[..open], inner, &branch[close + 1..]].concat())?;
                }
            }
            _ => reading.add(branch)?,
        }
    }
    Some(reading)
}

fn tokens(expression: &str) -> Option<Vec<Token>> {
    if expression.len() > EXPRESSION_BYTES_MAX {
        return None;
    }
    let (mut tokens, mut chars) = (Vec::new(), expression.chars().peekable());
    while let Some(c) = chars.next() {
        tokens.push(match c {
            '\\' => Token::Literal(chars.next().filter(char::is_ascii_punctuation)?),
            '.' if chars.next_if_eq(&'*').is_some() => Token::Rest,
            '(' if chars.next_if_eq(&'?').is_some() => {
                chars.next_if_eq(&':').map(|_| Token::Open)?
            }
            '(' => Token::Open,
            ')' => Token::Close,
            '|' => Token::Or,
            '^' => Token::Start,
            '$' => Token::End,
            '*' | '+' | '?' | '[' | ']' | '{' | '}' => return None,
            c => Token::Literal(c),
        });
    }
    Some(tokens)
}

impl Reading {
    /// Adds an alternative without groups.
    fn add(&mut self, tokens: &[Token]) -> Option<()> {
        let anchored = tokens.strip_prefix(&[Token::Start]);
        let (mut rest, mut text) = (anchored.unwrap_or(tokens), String::new());
        while let [Token::Literal(c), later @ ..] = rest {
            text.push(*c);
            rest = later;
        }
        self.is_narrowed |= anchored.is_none() && !text.is_empty();
        match rest {
            [] | [Token::Rest] | [Token::Rest, Token::End] => {
                self.names.push(Names::Prefixed(text))
            }
            [Token::End] if text.is_empty() => self.is_narrowed |= anchored.is_none(),
            [Token::End] => self.names.push(Names::Literal(text)),
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn shown(expression: &str) -> Option<String> {
        let names = read(expression)?
            .names
            .into_iter()
            .map(|names| match names {
                Names::Literal(name) => name,
                Names::Prefixed(prefix) => prefix + "*",
            });
        Some(names.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn usual_expressions_are_read() {
        for (expression, expected) in [
            (".*", "*"),
            ("^.*$", "*"),
            ("", ""),
            ("^$", ""),
            ("^jobs$", "jobs"),
            (r"^app\..*", "app.*"),
            (r"^(amq\.gen.*|amq\.default)$", "amq.gen* amq.default"),
            (r"^app-(?:a|b)$|^c", "app-a app-b c*"),
        ] {
            assert_eq!(shown(expression).as_deref(), Some(expected), "{expression}");
        }
        assert!(read("jobs").unwrap().is_narrowed && !read("^jobs").unwrap().is_narrowed);
        for other in [
            "^a*", "^(?!a)", "^[ab]$", ".*a$", r"^\d", "^(a|b)?c", "((a))", "(a|b", "a)",
        ] {
            assert_eq!(read(other), None, "{other}");
        }
    }

    proptest! {
        #[test]
        fn the_expression_matches_every_covered_name(
            expression in r"(a|b|\.|\\\.|\.\*|\^|\$|\(|\)|\||\*|\?){1,8}",
            suffix in "[ab.]{0,2}",
        ) {
            if let Some(reading) = read(&expression) {
                let regex = regex::Regex::new(&expression).unwrap();
                for names in reading.names {
                    let name = match names {
                        Names::Literal(name) => name,
                        Names::Prefixed(prefix) => prefix + &suffix,
                    };
                    prop_assert!(regex.is_match(&name), "{}", name);
                }
            }
        }
    }
}
