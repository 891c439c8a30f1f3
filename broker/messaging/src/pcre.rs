//! Compiles RabbitMQ's regular expressions, for lists, policies and permissions.
//!
//! They are PCRE's, and `fancy-regex` reads some of the same text differently. In PCRE, `\w`, `\d` and
//! `\s` cover ASCII only, `\h` is white space, `\<` is a literal, and a class has neither nested classes
//! nor set operations. The translation rewrites only such parts.

use fancy_regex::{CompileError, Error, RegexBuilder};
pub use fancy_regex::{Regex, escape};
use std::fmt::Write as _;

const COMPILED_BYTES_MAX: usize = 1 << 20;
/// The most backtracking steps for one name. Patterns such as `^(?!amq\.)` need backtracking.
const BACKTRACKS_MAX: usize = 10_000;
/// The letter of each class, and its members.
const CLASSES: [(char, &str); 5] = [
    ('d', "0-9"),
    ('h', r"\t\x20"),
    ('s', r"\t-\r\x20"),
    ('v', r"\n-\r"),
    ('w', "0-9A-Z_a-z"),
];
/// The beginnings of the constructs that have no translation.
const UNSUPPORTED: [&str; 5] = ["(?|", "(*", "(?C", r"\C", r"\X"];

/// Compiles a pattern in PCRE's syntax.
///
/// # Errors
/// Says what is wrong with the pattern.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    compile_translated(&translate(pattern)?)
}

/// Compiles a result of [`translate`].
///
/// # Errors
/// Says what is wrong with the pattern.
pub fn compile_translated(pattern: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(pattern);
    builder.backtrack_limit(BACKTRACKS_MAX);
    let built = builder.delegate_size_limit(COMPILED_BYTES_MAX).build();
    built.map_err(describe)
}

/// A name that takes too many steps does not match.
pub fn matches(pattern: &Regex, name: &str) -> bool {
    pattern.is_match(name).unwrap_or(false)
}

/// Omits positions, because they refer to the translation.
fn describe(error: Error) -> String {
    match error {
        Error::ParseError(_, cause) => cause.to_string(),
        Error::CompileError(cause) => match *cause {
            CompileError::InnerError(inner) => match inner.syntax_error() {
                // The earlier lines show the pattern.
                Some(syntax) => syntax
                    .to_string()
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .to_owned(),
                None => "the pattern is too large once its repetitions are expanded".to_owned(),
            },
            other => other.to_string(),
        },
        other => other.to_string(),
    }
}

/// Translates a pattern to the syntax of `fancy-regex`, which finds most of its errors.
///
/// # Errors
/// Fails if the pattern has a construct without an equivalent.
pub fn translate(pattern: &str) -> Result<String, String> {
    let mut translator = Translator {
        rest: pattern,
        out: String::new(),
    };
    loop {
        if let Some(start) = UNSUPPORTED
            .iter()
            .find(|it| translator.rest.starts_with(**it))
        {
            return Err(format!("{start} is not supported"));
        }
        match translator.next_char() {
            None => return Ok(translator.out),
            Some('\\') => translator.escaped(false),
            Some('[') => translator.class(),
            Some('(') => translator.group(),
            Some('{') if !translator.is_at_repetition() => translator.literal('{'),
            Some(other) => translator.out.push(other),
        }
    }
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
}

impl<'a> Translator<'a> {
    fn next_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Takes the text between these delimiters, if it comes next.
    fn enclosed(&mut self, open: &str, close: &str) -> Option<&'a str> {
        let (inside, rest) = self.rest.strip_prefix(open)?.split_once(close)?;
        self.rest = rest;
        Some(inside)
    }

    fn digits(&mut self, radix: u32, count_max: usize) -> &'a str {
        let count = self
            .rest
            .chars()
            .take(count_max)
            .take_while(|c| c.is_digit(radix))
            .count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        digits
    }

    fn write(&mut self, text: std::fmt::Arguments<'_>) {
        self.out.write_fmt(text).expect("a string accepts any text");
    }

    fn literal(&mut self, character: char) {
        match character {
            _ if character.is_alphanumeric() || "_/,=@".contains(character) => {
                self.out.push(character)
            }
            _ if r"\.+*?()|[]{}^$-".contains(character) => {
                self.write(format_args!("\\{character}"))
            }
            _ => self.code(character.into()),
        }
    }

    fn code(&mut self, code: u32) {
        self.write(format_args!("\\x{{{code:x}}}"));
    }

    /// Whether a brace begins `{2}`, `{2,}`, `{,3}` or `{2,3}`.
    fn is_at_repetition(&self) -> bool {
        self.rest.split_once('}').is_some_and(|(bounds, _)| {
            let digits = bounds.replacen(',', "", 1);
            !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
        })
    }

    fn group(&mut self) {
        if self.enclosed("?#", ")").is_some() {
            return;
        }
        match self.enclosed("?'", "'") {
            Some(name) => self.write(format_args!("(?<{name}>")),
            None => self.out.push('('),
        }
    }

    /// Translates what follows a backslash.
    fn escaped(&mut self, is_in_class: bool) {
        let Some(letter) = self.next_char() else {
            return self.out.push('\\');
        };
        let is_class = |(name, _): &&(char, &str)| *name == letter.to_ascii_lowercase();
        if let Some((name, members)) = CLASSES.iter().find(is_class) {
            let negation = if *name == letter { "" } else { "^" };
            self.write(format_args!("[{negation}{members}]"));
            if is_in_class && self.skip("-") {
                self.literal('-');
            }
            return;
        }
        match letter {
            'Q' => {
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                quoted.chars().for_each(|character| self.literal(character));
                self.rest = rest;
            }
            'E' => {}
            'N' => self.out.push_str(r"[^\n]"),
            'b' if is_in_class => self.code(8),
            'c' if !self.rest.is_empty() => {
                let control = self
                    .next_char()
                    .map_or(0, |it| it.to_ascii_uppercase().into());
                self.code(control ^ 0x40);
            }
            '0' => {
                let digits = self.digits(8, 2);
                self.code(u32::from_str_radix(digits, 8).unwrap_or(0));
            }
            'x' if !self.rest.starts_with('{') => {
                let digits = self.digits(16, 2);
                self.code(u32::from_str_radix(digits, 16).unwrap_or(0));
            }
            'g' | 'k' if !self.rest.starts_with(['<', '\'']) => {
                let group = self
                    .enclosed("{", "}")
                    .unwrap_or_else(|| self.digits(10, 2));
                self.write(format_args!("\\k<{group}>"));
            }
            'p' | 'P' | 'x' => match self.enclosed("{", "}") {
                Some(name) => self.write(format_args!("\\{letter}{{{name}}}")),
                None => self.write(format_args!("\\{letter}")),
            },
            _ if letter.is_ascii_alphanumeric() => self.write(format_args!("\\{letter}")),
            _ => self.literal(letter),
        }
    }

    /// Translates what follows the opening bracket of a class.
    fn class(&mut self) {
        self.out.push('[');
        if self.skip("^") {
            self.out.push('^');
        }
        if self.skip("]") {
            self.literal(']');
        }
        while let Some(member) = self.next_char() {
            match member {
                ']' => return self.out.push(']'),
                '\\' => self.escaped(true),
                '[' => match self.enclosed(":", ":]") {
                    Some(name) => self.write(format_args!("[:{name}:]")),
                    None => self.literal('['),
                },
                // Two of these would be an operation on sets.
                '&' | '~' => self.literal(member),
                '-' if self.out.ends_with('-') && !self.out.ends_with(r"\-") => {
                    self.literal(member)
                }
                other => self.out.push(other),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_pcre() {
        for (pattern, matching, other) in [
            (r"^jobs(?!\.dlq)", "jobs", "jobs.dlq"),
            (r"^\Qa.b*\E$", "a.b*", "axb"),
            (r"^\w+$", "a_1", "\u{4e2d}"),
            (r"^\d\D$", "1x", "\u{663}x"),
            (r"^[\w-.]+$", "a-b.c", "a,b"),
            (r"^[^\W_]$", "a", "_"),
            (r"^a\hb$", "a b", "afb"),
            (r"^\<a\>\_\:$", "<a>_:", "a_:"),
            (r"^[[a]+$", "[a", "]"),
            (r"^[]a&&b]+$", "]&", "c"),
            (r"^[+--]$", ",", "a"),
            (r"^[[:upper:]]$", "A", "a"),
            (r"^{id}a{2}$", "{id}aa", "{id}a"),
            (r"^(a)(?'x'b)\k{x}$", "abb", "aba"),
            (r"^(a|b)\g1\g{-1}$", "bbb", "bba"),
            (r"^\040\x9\cI\N(?#[)$", " \t\tx", " \t\t\n"),
            (r"(?i)^a++\p{Lu}\z", "AaB", "aa1"),
        ] {
            let compiled = compile(pattern).expect(pattern);
            assert!(matches(&compiled, matching), "{pattern}");
            assert!(!matches(&compiled, other), "{pattern}");
        }
    }

    #[test]
    fn an_ordinary_pattern_is_its_own_translation() {
        for pattern in [r"^(?!amq\.).*", r"^[a-z_-]{2,}\.(x|y)$", ""] {
            assert_eq!(translate(pattern).as_deref(), Ok(pattern));
        }
    }

    #[test]
    fn an_error_names_its_cause() {
        for (pattern, cause) in [
            ("(a", "parenthesis"),
            ("[z-a]", "range"),
            ("(?|a)", "(?| is not supported"),
            ("(a{999}){999}", "too large"),
        ] {
            let error = compile(pattern).expect_err(pattern);
            assert!(error.contains(cause), "{pattern}: {error}");
        }
    }
}
