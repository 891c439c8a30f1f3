//! Maps a certificate's subject to a user name by Kafka's `ssl.principal.mapping.rules`. The
//! results must match Kafka's exactly, because ACLs and quotas refer to them.

use super::java_replacement::{LetterCase, Part, compile, parse_replacement, replace};
use fancy_regex::Regex;
use std::sync::Arc;

/// A list of mapping rules. The first that matches applies.
#[derive(Debug, Clone)]
pub struct PrincipalMapper(Arc<[MappingRule]>);

#[derive(Debug)]
enum MappingRule {
    /// Keeps the subject unchanged.
    Default,
    Replace {
        /// The pattern, anchored to match the whole subject.
        whole: Box<Regex>,
        pattern: Box<Regex>,
        replacement: Vec<Part>,
        case: LetterCase,
    },
}

/// Keeps subjects unchanged.
impl Default for PrincipalMapper {
    fn default() -> Self {
        PrincipalMapper(Arc::new([MappingRule::Default]))
    }
}

impl PrincipalMapper {
    /// Parses a comma-separated list of `DEFAULT` and `RULE:PATTERN/REPLACEMENT/[L|U]`.
    ///
    /// # Errors
    /// Describes the first invalid rule.
    pub fn parse(text: &str) -> Result<PrincipalMapper, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            if let Some(after) = rest.strip_prefix(',') {
                rest = after.trim_start();
                continue;
            }
            let (rule, after) = MappingRule::parse(rest)?;
            let after = after.trim_start();
            if !after.is_empty() && !after.starts_with(',') {
                return Err(format!(
                    "unexpected \"{after}\" after a rule: put a comma between rules"
                ));
            }
            rules.push(rule);
            rest = after;
        }
        Ok(PrincipalMapper(rules.into()))
    }

    /// Maps a subject to a user name. Returns `None` if no rule matches, and also if a pattern
    /// exceeds the backtracking limit, because a later rule could map the subject to the wrong
    /// user.
    pub fn map(&self, name: &str) -> Option<String> {
        let first = self.0.iter().find_map(|rule| rule.apply(name).transpose());
        first?.ok()
    }
}

impl MappingRule {
    /// Parses the first rule and returns the remaining text.
    fn parse(text: &str) -> Result<(MappingRule, &str), String> {
        if let Some(rest) = text.strip_prefix("DEFAULT") {
            return Ok((MappingRule::Default, rest));
        }
        let parts = text.strip_prefix("RULE:").and_then(|rest| {
            let (pattern, rest) = up_to_slash(rest)?;
            let (replacement, rest) = up_to_slash(rest)?;
            Some((pattern, replacement, rest))
        });
        let (pattern, replacement, rest) = parts.ok_or_else(|| {
            format!("invalid rule \"{text}\": write DEFAULT or RULE:PATTERN/REPLACEMENT/")
        })?;
        let (case, rest) = LetterCase::parse(rest);
        let (pattern, whole) = (compile(pattern, false)?, compile(pattern, true)?);
        let parts = parse_replacement(replacement, &pattern);
        let rule = MappingRule::Replace {
            replacement: parts
                .map_err(|reason| format!("the replacement \"{replacement}\" {reason}"))?,
            whole,
            pattern,
            case,
        };
        Ok((rule, rest))
    }

    fn apply(&self, name: &str) -> fancy_regex::Result<Option<String>> {
        let MappingRule::Replace {
            whole,
            pattern,
            replacement,
            case,
        } = self
        else {
            return Ok(Some(name.to_owned()));
        };
        if !whole.is_match(name)? {
            return Ok(None);
        }
        Ok(Some(case.apply(replace(pattern, name, replacement, true)?)))
    }
}

/// Splits at the first slash that is not escaped.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let slash = text.find(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })?;
    Some((&text[..slash], &text[slash + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn user(rules: &str, name: &str) -> Option<String> {
        PrincipalMapper::parse(rules).expect(rules).map(name)
    }

    /// The expected users come from Apache Kafka's `SslPrincipalMapper`.
    #[test]
    fn mapping_matches_kafka() {
        const ANN: &str = "CN=Ann,OU=Dev,O=Acme\\, Inc,C=DE";
        for (rules, expected) in [
            ("DEFAULT", Some(ANN)),
            ("RULE:^CN=(.*?),.*$/$1/", Some("Ann")),
            ("RULE:^CN=(.*?),OU=(.*?),.*$/$1@$2/L", Some("ann@dev")),
            ("RULE:^CN=(.*?),.*$/$1-$2-$12/U", Some("ANN-$2-ANN2")),
            ("RULE:^CN=(\\w+),.*$/\\$1\\/$1/", Some("$1/Ann")),
            (
                "RULE:CN=(.*)/<$1>/",
                Some("<Ann,OU=Dev,O=Acme\\, Inc,C=DE>"),
            ),
            (
                "RULE:(.*)/<$1>/",
                Some("<CN=Ann,OU=Dev,O=Acme\\, Inc,C=DE><>"),
            ),
            ("RULE:^CN=Ann/nobody/", None),
            ("RULE:^CN=Bob,.*$/bob/, RULE:^.*C=(..)$/$1/L", Some("de")),
            ("RULE:^CN=Bob,.*$/bob/ , DEFAULT", Some(ANN)),
            ("", None),
        ] {
            assert_eq!(user(rules, ANN).as_deref(), expected, "{rules}");
        }
    }

    /// The expected users were printed by `String.matches` and `String.replaceAll` of Java 17.
    #[test]
    fn patterns_and_replacements_have_javas_syntax() {
        for (rule, name, expected) in [
            (r"^CN=(?<cn>[^,]+),.*$/${cn}", "CN=Ann,O=Acme", Some("Ann")),
            (
                r"CN=(?<cn>\w+)(,OU=(?<ou>\w+))?/${ou}-${cn}$1",
                "CN=Ann",
                Some("-AnnAnn"),
            ),
            (
                r"CN=(.*),\QO=A.B (EU)\E/$1",
                "CN=Ann,O=A.B (EU)",
                Some("Ann"),
            ),
            (r"CN=(.*),\QO=A.B\E/$1", "CN=Ann,O=AxB", None),
            (r"CN=([\Q]^-\E\\Q]+)/$1", "CN=^]-\\Q", Some("^]-\\Q")),
            (r"CN=(\p{Alnum}+)/$1", "CN=Ann7", Some("Ann7")),
            (r"CN=(\p{Alnum}+)/$1", "CN=Jürgen", None),
            (r"CN=(\P{Upper}\p{Punct}+)/$1", "CN=a[`~/@", Some("a[`~/@")),
            (r"CN=(\p{L}\p{IsLatin}\pL+)/$1", "CN=Jürgen", Some("Jürgen")),
            (r"CN=([\w-_.]+)/$1", "CN=a-b_c.d", Some("a-b_c.d")),
            (r"CN=([\w-_.]+)/$1", "CN=a:b", None),
            (r"CN=([a\-z]+)/$1", "CN=b", None),
            (r"CN=([+--~~&]+)/$1", "CN=,~&", Some(",~&")),
            (r"CN=([]a-]+)/$1", "CN=]a-", Some("]a-")),
            (r"CN=([a-z&&[^aeiou]]+)/$1", "CN=bcd", Some("bcd")),
            (r"CN=([a-z&&[^aeiou]]+)/$1", "CN=bad", None),
            (r"CN=([^\W\d]+)/$1", "CN=ann", Some("ann")),
            (r"CN=(\w+)/$1", "CN=Jürgen", None),
            (r"(?U)CN=(\w+)/$1", "CN=Jürgen", Some("Jürgen")),
            (r"CN=(\d+)/$1", "CN=٣", None),
            (r"CN=a\hb\s\<\0101\x42\u0043/x", "CN=a b <ABC", Some("x")),
            (r"CN=(?!admin)(.+)/$1", "CN=ann", Some("ann")),
            (r"CN=(?!admin)(.+)/$1", "CN=admin", None),
            (
                r"(?=.*OU=Dev).*(?<=CN=)([^,]++).*/$1",
                "CN=Ann,OU=Dev",
                Some("Ann"),
            ),
            (r"CN=(?<n>\w{2,3}),O=\k<n>\1/$1", "CN=ab,O=abab", Some("ab")),
            (r"(?i)cn=([a-k]+)/$1", "CN=KafkA", Some("KafkA")),
            (r"(?i)cn=kafka/x", "CN=\u{212a}afka", None),
            (r"(?iu)cn=(ü)/$1", "CN=Ü", Some("Ü")),
            (r"(?i:cn)=a/x", "CN=A", None),
            (r"((?i)cn)=a/x", "CN=A", None),
            (r"(?x) CN = (\w+) # the user/$1", "CN=ann", Some("ann")),
            (r"CN=(.*)/$1", "CN=a\rb", None),
            (r"(?s)CN=(.)../$1", "CN=a\rb", Some("a")),
        ] {
            let user = user(&format!("RULE:{rule}/"), name);
            assert_eq!(user.as_deref(), expected, "{rule} for {name}");
        }
    }

    #[test]
    fn a_name_that_exhausts_a_pattern_does_not_reach_later_rules() {
        let rules = r"RULE:(a|aa)*(?=b)\1c/x/,DEFAULT";
        assert_eq!(user(rules, "a").as_deref(), Some("a"));
        assert_eq!(user(rules, &"a".repeat(60)), None);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for (rules, reason) in [
            ("default", "invalid rule"),
            ("RULE:a/b", "write DEFAULT or RULE:PATTERN/REPLACEMENT/"),
            ("RULE:a/b/LDEFAULT", "put a comma"),
            ("RULE:(/b/", "invalid pattern \"(\""),
            ("RULE:\\y/b/", "\\y is not supported"),
            ("RULE:CN=(?<cn>.*)/${name}/", "no group has that name"),
            ("RULE:CN=(?<cn>.*)/$cn/", "a $ without a group"),
            ("RULE:CN=.*/$1/", "the pattern has none"),
        ] {
            let message = PrincipalMapper::parse(rules).expect_err(rules);
            assert!(message.contains(reason), "{rules}: {message}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_rules_do_not_panic(
            rules in "(RULE:|DEFAULT|/|L|,| |\\$1|\\\\|[a-z.*()?\\[\\]{}<>Qü-]){0,12}",
            name in "\\PC{0,9}",
        ) {
            if let Ok(rules) = PrincipalMapper::parse(&rules) {
                let _ = rules.map(&name);
            }
        }
    }
}
