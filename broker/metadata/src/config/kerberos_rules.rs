//! Maps a Kerberos principal to a user name by Kafka's `sasl.kerberos.principal.to.local.rules`. The
//! results must match Kafka's exactly, because ACLs and quotas refer to them.

use super::java_replacement::{LetterCase, Part, compile, parse_replacement, replace};
use fancy_regex::Regex;

const SYNTAX: &str = "write DEFAULT or RULE:[N:FORMAT](PATTERN)s/FROM/TO/g/L";

/// A list of rules. The first that matches applies.
#[derive(Debug)]
pub struct KerberosRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    /// Takes the first component of a principal in the default realm.
    Default,
    Format {
        components: usize,
        /// Group 0 is the realm, and the others are the components.
        format: Vec<Part>,
        condition: Option<Box<Regex>>,
        substitution: Option<Substitution>,
        case: LetterCase,
    },
}

#[derive(Debug)]
struct Substitution {
    pattern: Box<Regex>,
    replacement: Vec<Part>,
    repeats: bool,
}

impl KerberosRules {
    /// Parses a comma-separated list. As in Kafka, no rule can contain a comma.
    ///
    /// # Errors
    /// Describes the first invalid rule. That includes a rule on which Kafka fails when it applies it.
    pub fn parse(text: &str) -> Result<KerberosRules, String> {
        let rules = text
            .split(',')
            .map(str::trim)
            .filter(|rule| !rule.is_empty());
        let parse =
            |rule| Rule::parse(rule).map_err(|reason| format!("invalid rule \"{rule}\": {reason}"));
        rules
            .map(parse)
            .collect::<Result<_, _>>()
            .map(KerberosRules)
    }

    /// Returns the user of the principal with these components and this realm.
    ///
    /// # Errors
    /// Says why the principal has no user.
    pub fn map(
        &self,
        (components, realm): (&[String], &str),
        default_realm: &str,
    ) -> Result<String, String> {
        if !(1..=2).contains(&components.len()) {
            return Err("a principal must have one or two components".to_owned());
        }
        let first = self
            .0
            .iter()
            .find_map(|rule| rule.apply((components, realm), default_realm).transpose());
        let user = first
            .ok_or("no rule matches")?
            .map_err(|error| error.to_string())?;
        match user.is_empty() || user.contains(['/', '@']) {
            true => Err(format!(
                "the result \"{user}\" is empty, or has a / or an @"
            )),
            false => Ok(user),
        }
    }
}

/// Takes the text between `open` and the first `close`, if `rest` begins with such a part.
fn enclosed<'a>(rest: &mut &'a str, open: &str, close: char) -> Option<&'a str> {
    let (inner, after) = rest.strip_prefix(open)?.split_once(close)?;
    *rest = after;
    Some(inner)
}

fn parse_format(text: &str, components: usize) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    for (index, mut piece) in text.split('$').enumerate() {
        if index > 0 {
            let digits;
            (digits, piece) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
            let number = digits.parse().ok().filter(|number| *number <= components);
            parts.push(Part::Group(
                number.ok_or(format!("its format may use only $0 to ${components}"))?,
            ));
        }
        parts.extend(piece.chars().map(Part::Literal));
    }
    Ok(parts)
}

impl Rule {
    fn parse(mut rest: &str) -> Result<Rule, String> {
        if rest == "DEFAULT" {
            return Ok(Rule::Default);
        }
        let components = enclosed(&mut rest, "RULE:[", ':')
            .and_then(|count| count.parse().ok())
            .ok_or(SYNTAX)?;
        let format = parse_format(enclosed(&mut rest, "", ']').ok_or(SYNTAX)?, components)?;
        let condition = enclosed(&mut rest, "(", ')')
            .map(|pattern| compile(pattern, true))
            .transpose()?;
        let mut substitution = None;
        if let Some(pattern) = enclosed(&mut rest, "s/", '/') {
            let (pattern, text) = (
                compile(pattern, false)?,
                enclosed(&mut rest, "", '/').ok_or(SYNTAX)?,
            );
            let replacement = parse_replacement(text, &pattern)
                .map_err(|reason| format!("its replacement {reason}"))?;
            if replacement
                .iter()
                .any(|part| matches!(part, Part::UnknownGroup))
            {
                return Err("its replacement refers to a group that the pattern lacks".to_owned());
            }
            let repeats = rest.starts_with('g');
            rest = &rest[usize::from(repeats)..];
            substitution = Some(Substitution {
                pattern,
                replacement,
                repeats,
            });
        }
        let (case, "") = LetterCase::parse(rest.strip_prefix('/').unwrap_or(rest)) else {
            return Err(SYNTAX.to_owned());
        };
        Ok(Rule::Format {
            components,
            format,
            condition,
            substitution,
            case,
        })
    }

    fn apply(
        &self,
        (names, realm): (&[String], &str),
        default_realm: &str,
    ) -> fancy_regex::Result<Option<String>> {
        let Rule::Format {
            components,
            format,
            condition,
            substitution,
            case,
        } = self
        else {
            return Ok((realm == default_realm).then(|| names[0].clone()));
        };
        if *components != names.len() {
            return Ok(None);
        }
        let mut user = String::new();
        for part in format {
            match part {
                Part::Literal(c) => user.push(*c),
                Part::Group(0) => user.push_str(realm),
                Part::Group(number) => user.push_str(&names[number - 1]),
                Part::UnknownGroup => {}
            }
        }
        if let Some(condition) = condition
            && !condition.is_match(&user)?
        {
            return Ok(None);
        }
        if let Some(it) = substitution {
            user = replace(&it.pattern, &user, &it.replacement, it.repeats)?;
        }
        Ok(Some(case.apply(user)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn user(rules: &str, principal: &str) -> Option<String> {
        let (name, realm) = principal.split_once('@')?;
        let components = Vec::from_iter(name.split('/').map(str::to_owned));
        KerberosRules::parse(rules)
            .ok()?
            .map((&components, realm), "EXAMPLE.COM")
            .ok()
    }

    /// `KerberosRules.java` beside the table checks it against Kafka's `KerberosShortNamer`.
    #[test]
    fn mapping_matches_kafka() {
        let table = include_str!("../../../../tests/compare/kerberos/rules.tsv");
        let rows = Vec::from_iter(table.lines().map(|line| Vec::from_iter(line.split('\t'))));
        for row in &rows[1..] {
            let users = rows[0][1..]
                .iter()
                .map(|principal| user(row[0], principal).unwrap_or("-".to_owned()));
            assert_eq!(Vec::from_iter(users), row[1..], "{}", row[0]);
        }
    }

    proptest! {
        #[test]
        fn arbitrary_rules_do_not_panic(rule in "RULE:\\[[0-3]:[$0-3ü]{0,4}\\](s/|[/gLü$1.*()]){0,9}") {
            let _ = (user(&rule, "ü@R"), user(&rule, "a/b@R"));
        }
    }
}
