//! Translates a regular expression from the syntax of `java.util.regex` to that of `fancy-regex`.
//!
//! The two read much of the same text differently. In Java, `\w`, `\d`, `\s` and case-insensitive
//! matching cover ASCII only, `\h` is white space, and `-` after a class is a literal. So every
//! literal and class is written out explicitly, and only the structure of a pattern is copied.

use std::fmt::Write as _;

/// Java's name of a class, its members, and its members under `(?U)`.
const CLASSES: [(&str, &str, &str); 15] = [
    ("ASCII", r"\x00-\x7f", r"\x00-\x7f"),
    ("Alnum", "a-zA-Z0-9", r"\p{Alphabetic}\p{Nd}"),
    ("Alpha", "a-zA-Z", r"\p{Alphabetic}"),
    ("Blank", r"\x20\t", r"\p{Zs}\t"),
    ("Cntrl", r"\x00-\x1f\x7f", r"\p{Cc}"),
    ("Digit", "0-9", r"\p{Nd}"),
    ("Graph", r"!-\x7e", r"[^\s\p{Cc}\p{Cn}]"),
    ("Lower", "a-z", r"\p{Lowercase}"),
    ("Print", r"\x20-\x7e", r"[^\s\p{Cc}\p{Cn}]\p{Zs}"),
    ("Punct", r"!-/:-@\[-`\x7b-\x7e", r"\p{P}"),
    ("Space", r"\x20\t-\r", r"\s"),
    ("Upper", "A-Z", r"\p{Uppercase}"),
    ("Word", "a-zA-Z0-9_", r"\w"),
    ("XDigit", "0-9a-fA-F", r"\p{Nd}\p{Hex_Digit}"),
    ("javaLetterOrDigit", r"\p{L}\p{Nd}", r"\p{L}\p{Nd}"),
];
const HORIZONTAL_SPACE: &str = r"\t\x{180e}\p{Zs}";
const VERTICAL_SPACE: &str = r"\n-\r\x{85}\x{2028}\x{2029}";
const NOT_A_LINE_END: &str = r"[^\n\r\x{85}\x{2028}\x{2029}]";
/// Bounds the recursion into nested classes.
const DEPTH_MAX: usize = 32;

/// Translates `pattern`. Groups keep their numbers and names.
///
/// # Errors
/// Fails if the pattern is malformed or uses syntax without an equivalent. `fancy-regex` detects
/// further errors.
pub fn translate(pattern: &str) -> Result<String, String> {
    let unquoted = unquote(pattern);
    let mut translator = Translator {
        rest: &unquoted,
        out: String::new(),
        flags: String::new(),
        outer_flags: Vec::new(),
    };
    while let Some(c) = translator.next_token() {
        translator.token(c)?;
    }
    Ok(translator.out)
}

/// Replaces the text between `\Q` and `\E` with escapes.
fn unquote(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern);
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        if let Some(after) = after.strip_prefix('Q') {
            let quoted;
            (quoted, rest) = after.split_once(r"\E").unwrap_or((after, ""));
            out.extend(quoted.chars().map(hex));
        } else {
            let escaped;
            (escaped, rest) = after.split_at(after.chars().next().map_or(0, char::len_utf8));
            out.extend(["\\", escaped]);
        }
    }
    out + rest
}

/// An escape that both dialects read as this character, inside and outside of classes.
fn hex(c: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(c))
}

/// The meaning of an escape.
enum Atom {
    Literal(char),
    /// Translated; also valid inside a class.
    Class(String),
    /// A translated assertion or back-reference.
    Other(String),
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
    /// The letters of the flags that are on.
    flags: String,
    /// The flags outside each open group.
    outer_flags: Vec<String>,
}

impl<'a> Translator<'a> {
    fn has(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    fn folds_unicode(&self) -> bool {
        self.has('i') && (self.has('u') || self.has('U'))
    }

    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    /// The next character, after the white space and comments that `(?x)` allows.
    fn next_token(&mut self) -> Option<char> {
        loop {
            match self.next()? {
                ' ' | '\t'..='\r' if self.has('x') => {}
                '#' if self.has('x') => self.rest = self.rest.split_once('\n')?.1,
                c => return Some(c),
            }
        }
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// The text up to `end`, which is skipped.
    fn until(&mut self, end: char) -> Result<&'a str, String> {
        let (text, rest) = self.rest.split_once(end).ok_or(format!("missing {end}"))?;
        self.rest = rest;
        Ok(text)
    }

    /// Up to `max` digits.
    fn digits(&mut self, radix: u32, max: usize) -> &'a str {
        let digits = self.rest.chars().take(max);
        let length = digits.take_while(|c| c.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        digits
    }

    /// Translates the token that starts with `c` outside a class.
    fn token(&mut self, c: char) -> Result<(), String> {
        let atom = match c {
            '(' => return self.open_group(),
            ')' => {
                self.flags = self.outer_flags.pop().ok_or("unmatched )")?;
                Atom::Other(c.into())
            }
            '{' => Atom::Other(format!("{{{}}}", self.until('}')?)),
            '^' | '$' if self.has('m') => Atom::Other(format!("(?m:{c})")),
            '^' | '$' | '|' | '*' | '+' | '?' => Atom::Other(c.into()),
            '.' if self.has('s') => Atom::Other("(?s:.)".to_owned()),
            '.' if self.has('d') => Atom::Other(c.into()),
            '.' => Atom::Other(NOT_A_LINE_END.to_owned()),
            '[' => Atom::Class(self.class(0)?),
            '\\' => self.escape()?,
            c => Atom::Literal(c),
        };
        let class = match atom {
            Atom::Literal(c) => format!("[{}]", self.range(c, c)),
            Atom::Class(class) => class,
            Atom::Other(text) => {
                self.out += &text;
                return Ok(());
            }
        };
        let _ = match self.folds_unicode() {
            true => write!(self.out, "(?i:{class})"),
            false => write!(self.out, "{class}"),
        };
        Ok(())
    }

    fn open_group(&mut self) -> Result<(), String> {
        let outer = self.flags.clone();
        let kinds = ["?=", "?!", "?<=", "?<!", "?>"];
        let opening = if let Some(kind) = kinds.into_iter().find(|kind| self.skip(kind)) {
            kind.to_owned()
        } else if self.skip("?<") || self.skip("?P<") {
            format!("?<{}>", self.until('>')?)
        } else if !self.skip("?") {
            String::new()
        } else if self.set_flags()? == ':' {
            "?:".to_owned()
        } else {
            // Flags without a group apply until the enclosing group ends.
            return Ok(());
        };
        self.outer_flags.push(outer);
        self.out.extend(["(", &opening]);
        Ok(())
    }

    /// Reads flags such as `i-s`. Returns the `:` or `)` that ends them.
    fn set_flags(&mut self) -> Result<char, String> {
        let mut is_on = true;
        loop {
            match self.next().ok_or("missing )")? {
                end @ (':' | ')') => return Ok(end),
                '-' => is_on = false,
                flag if !"idmsuxU".contains(flag) => return Err(format!("unknown flag {flag}")),
                flag if is_on => self.flags.push(flag),
                flag => self.flags.retain(|other| other != flag),
            }
        }
    }

    /// Translates a class after its `[`.
    fn class(&mut self, depth: usize) -> Result<String, String> {
        if depth > DEPTH_MAX {
            return Err("classes are nested too deeply".to_owned());
        }
        let is_negated = self.skip("^");
        let mut members = String::new();
        loop {
            let atom = match self.next_token().ok_or("missing ]")? {
                ']' if !members.is_empty() => return Ok(bracketed(&members, is_negated)),
                '[' => Atom::Class(self.nested_class(depth)?),
                '&' if self.skip("&") => Atom::Class("&&".to_owned()),
                '\\' => self.escape()?,
                c => Atom::Literal(c),
            };
            members += &match atom {
                Atom::Literal(first) => {
                    let last = self.range_end()?.unwrap_or(first);
                    self.range(first, last)
                }
                Atom::Class(class) => class,
                Atom::Other(text) => return Err(format!("{text} is not allowed in a class")),
            };
        }
    }

    /// Java lacks `[:alpha:]` and would read it as five characters, which no author intends.
    fn nested_class(&mut self, depth: usize) -> Result<String, String> {
        for (name, members, _) in CLASSES {
            if self.skip(&format!(":{}:]", name.to_lowercase())) {
                return Ok(bracketed(members, false));
            }
        }
        self.class(depth + 1)
    }

    /// The end of a range, if a `-` follows that is not a literal.
    fn range_end(&mut self) -> Result<Option<char>, String> {
        if self.rest.starts_with("-]") || self.rest.starts_with("-[") || !self.skip("-") {
            return Ok(None);
        }
        match self.next_token().ok_or("missing ]")? {
            '\\' => match self.escape()? {
                Atom::Literal(c) => Ok(Some(c)),
                _ => Err("a range must end with a character".to_owned()),
            },
            c => Ok(Some(c)),
        }
    }

    /// A range as members of a class. Under `(?i)` they include the other case of ASCII letters.
    fn range(&self, first: char, last: char) -> String {
        let mut members = match first == last {
            true => hex(first),
            false => format!("{}-{}", hex(first), hex(last)),
        };
        if self.has('i') {
            let letters = (first..=last.min('z')).filter(char::is_ascii_alphabetic);
            members.extend(letters.flat_map(|c| [c.to_ascii_lowercase(), c.to_ascii_uppercase()]));
        }
        members
    }

    /// Translates an escape after its backslash.
    fn escape(&mut self) -> Result<Atom, String> {
        let c = self.next().ok_or("the pattern ends with a backslash")?;
        let is_negated = c.is_ascii_uppercase();
        let code = |digits: &str, radix| {
            let code = u32::from_str_radix(digits, radix).ok();
            let literal = code.and_then(char::from_u32).map(Atom::Literal);
            literal.ok_or(format!(r"\{c}{digits} is not a character"))
        };
        Ok(match c {
            'a' => Atom::Literal('\x07'),
            'e' => Atom::Literal('\x1b'),
            'f' => Atom::Literal('\x0c'),
            'n' => Atom::Literal('\n'),
            'r' => Atom::Literal('\r'),
            't' => Atom::Literal('\t'),
            'c' => {
                let letter = self.next().filter(char::is_ascii);
                Atom::Literal(char::from(letter.ok_or(r"\c needs a letter")? as u8 ^ 64))
            }
            '0' if self.rest.starts_with(['0', '1', '2', '3']) => code(self.digits(8, 3), 8)?,
            '0' => code(self.digits(8, 2), 8)?,
            'x' if self.skip("{") => code(self.until('}')?, 16)?,
            'x' => code(self.digits(16, 2), 16)?,
            'u' => code(self.digits(16, 4), 16)?,
            'd' | 'D' => self.named_class("Digit", is_negated),
            's' | 'S' => self.named_class("Space", is_negated),
            'w' | 'W' => self.named_class("Word", is_negated),
            'h' | 'H' => Atom::Class(bracketed(HORIZONTAL_SPACE, is_negated)),
            'v' | 'V' => Atom::Class(bracketed(VERTICAL_SPACE, is_negated)),
            'p' | 'P' => {
                let name = match self.skip("{") {
                    true => self.until('}')?.to_owned(),
                    false => self.next().map(String::from).unwrap_or_default(),
                };
                self.named_class(&name, is_negated)
            }
            '1'..='9' => self.back_reference(&c.to_string()),
            'k' if self.skip("<") => {
                let name = self.until('>')?;
                self.back_reference(&format!("k<{name}>"))
            }
            'A' | 'b' | 'B' | 'G' | 'R' | 'z' | 'Z' => Atom::Other(format!(r"\{c}")),
            c if c.is_ascii_alphabetic() => return Err(format!(r"\{c} is not supported")),
            c => Atom::Literal(c),
        })
    }

    fn back_reference(&self, group: &str) -> Atom {
        let flag = if self.has('i') { "i" } else { "" };
        Atom::Other(format!(r"(?{flag}:\{group})"))
    }

    fn named_class(&self, name: &str, is_negated: bool) -> Atom {
        let name = match name {
            "Lower" | "Upper" if self.has('i') => "Alpha",
            "Ll" | "Lu" | "Lt" if self.has('i') => "LC",
            "javaDigit" => "Nd",
            "javaLetter" => "L",
            "javaLowerCase" => "Lowercase",
            "javaUpperCase" => "Uppercase",
            name => name,
        };
        let members = match CLASSES.iter().find(|(known, ..)| *known == name) {
            Some((_, _, unicode)) if self.has('U') => (*unicode).to_owned(),
            Some((_, ascii, _)) => (*ascii).to_owned(),
            None => format!(r"\p{{{}}}", name.strip_prefix("Is").unwrap_or(name)),
        };
        Atom::Class(bracketed(&members, is_negated))
    }
}

fn bracketed(members: &str, is_negated: bool) -> String {
    let not = if is_negated { "^" } else { "" };
    format!("[{not}{members}]")
}
