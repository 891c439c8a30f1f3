//! Reads JSON token by token.

use crate::error::{CodecError, SchemaError};
use crate::limits::DEPTH_MAX;
use std::borrow::Cow;

/// The length of a number, as in Java's parser.
const NUMBER_BYTES_MAX: usize = 1_000;
/// The digits of an exponent, so that arithmetic on it cannot overflow.
const EXPONENT_DIGITS_MAX: usize = 9;

/// The dialect of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// RFC 8259.
    Standard,
    /// With `//` and `/* */` comments, which Avro-Java allows in schemas.
    Comments,
}

/// A scalar, or the beginning of an array or an object.
#[derive(Debug)]
pub enum Token<'a> {
    Null,
    Bool(bool),
    Number(&'a str),
    String(Cow<'a, str>),
    /// Continue with [`Reader::has_item`].
    Array,
    /// Continue with [`Reader::key`].
    Object,
}

/// Why a text is rejected, with the line and the column.
#[derive(Debug)]
pub struct SyntaxError {
    message: String,
    exceeds_limit: bool,
}

impl From<SyntaxError> for SchemaError {
    fn from(error: SyntaxError) -> SchemaError {
        if error.exceeds_limit {
            SchemaError::TooLarge(error.message)
        } else {
            SchemaError::Invalid(error.message)
        }
    }
}

impl From<SyntaxError> for CodecError {
    fn from(error: SyntaxError) -> CodecError {
        CodecError(error.message)
    }
}

/// A position in a text. It fails beyond [`DEPTH_MAX`], so its callers may recurse.
pub struct Reader<'a> {
    text: &'a str,
    syntax: Syntax,
    position: usize,
    depth: usize,
    /// Whether the last token opened an array or an object, so that no comma follows.
    just_opened: bool,
}

impl<'a> Reader<'a> {
    pub fn new(text: &'a str, syntax: Syntax) -> Reader<'a> {
        Reader {
            text: text.strip_prefix('\u{feff}').unwrap_or(text),
            syntax,
            position: 0,
            depth: 0,
            just_opened: false,
        }
    }

    /// Reads the first token of a value.
    pub fn value(&mut self) -> Result<Token<'a>, SyntaxError> {
        self.skip_space();
        match self.peek() {
            Some(b'"') => self.string().map(Token::String),
            Some(b'[') => self.open(Token::Array),
            Some(b'{') => self.open(Token::Object),
            Some(b'-' | b'0'..=b'9') => self.number().map(Token::Number),
            _ if self.eat_word("null") => Ok(Token::Null),
            _ if self.eat_word("true") => Ok(Token::Bool(true)),
            _ if self.eat_word("false") => Ok(Token::Bool(false)),
            _ => Err(self.expected("a value")),
        }
    }

    /// Moves to the next item of an array, or past the array's end.
    pub fn has_item(&mut self) -> Result<bool, SyntaxError> {
        self.continues(b']', "',' or ']'")
    }

    /// Reads the next key of an object, or moves past the object's end.
    pub fn key(&mut self) -> Result<Option<Cow<'a, str>>, SyntaxError> {
        if !self.continues(b'}', "',' or '}'")? {
            return Ok(None);
        }
        self.skip_space();
        if self.peek() != Some(b'"') {
            return Err(self.expected("a key in double quotes"));
        }
        let key = self.string()?;
        self.skip_space();
        if !self.eat(b':') {
            return Err(self.expected("':'"));
        }
        Ok(Some(key))
    }

    /// Fails unless the text ends here.
    pub fn finish(mut self) -> Result<(), SyntaxError> {
        self.skip_space();
        match self.peek() {
            None => Ok(()),
            Some(_) => Err(self.expected("the end of the text")),
        }
    }

    fn open(&mut self, token: Token<'a>) -> Result<Token<'a>, SyntaxError> {
        if self.depth == DEPTH_MAX {
            return Err(self.exceeds(DEPTH_MAX, "levels of nesting"));
        }
        self.position += 1;
        self.depth += 1;
        self.just_opened = true;
        Ok(token)
    }

    fn continues(&mut self, end: u8, expected: &str) -> Result<bool, SyntaxError> {
        self.skip_space();
        let is_first = std::mem::take(&mut self.just_opened);
        if self.eat(end) {
            self.depth -= 1;
            Ok(false)
        } else if is_first || self.eat(b',') {
            Ok(true)
        } else {
            Err(self.expected(expected))
        }
    }

    fn number(&mut self) -> Result<&'a str, SyntaxError> {
        let start = self.position;
        self.eat(b'-');
        if !self.eat(b'0') {
            self.digits()?;
        }
        if self.eat(b'.') {
            self.digits()?;
        }
        if self.eat(b'e') || self.eat(b'E') {
            if !self.eat(b'+') {
                self.eat(b'-');
            }
            if self.digits()? > EXPONENT_DIGITS_MAX {
                return Err(self.exceeds(EXPONENT_DIGITS_MAX, "digits in an exponent"));
            }
        }
        if self.position - start > NUMBER_BYTES_MAX {
            return Err(self.exceeds(NUMBER_BYTES_MAX, "characters in a number"));
        }
        Ok(&self.text[start..self.position])
    }

    fn digits(&mut self) -> Result<usize, SyntaxError> {
        let start = self.position;
        while let Some(b'0'..=b'9') = self.peek() {
            self.position += 1;
        }
        match self.position - start {
            0 => Err(self.expected("a digit")),
            count => Ok(count),
        }
    }

    fn string(&mut self) -> Result<Cow<'a, str>, SyntaxError> {
        self.position += 1;
        let mut string = Cow::Borrowed(self.unescaped());
        while !self.eat(b'"') {
            if !self.eat(b'\\') {
                return Err(self.expected("the end of the string"));
            }
            let string = string.to_mut();
            string.push(self.escaped()?);
            string.push_str(self.unescaped());
        }
        Ok(string)
    }

    fn unescaped(&mut self) -> &'a str {
        let start = self.position;
        while !matches!(self.peek(), None | Some(b'"' | b'\\' | ..b' ')) {
            self.position += 1;
        }
        &self.text[start..self.position]
    }

    fn escaped(&mut self) -> Result<char, SyntaxError> {
        if self.eat(b'u') {
            let character = self.code_point();
            return character.ok_or_else(|| self.expected("the code of a Unicode character"));
        }
        let character = match self.peek() {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            _ => return Err(self.expected("an escape sequence")),
        };
        self.position += 1;
        Ok(character)
    }

    fn code_point(&mut self) -> Option<char> {
        let first = self.code_unit()?;
        if let Some(character) = char::from_u32(first.into()) {
            return Some(character);
        }
        let second = self.eat_word("\\u").then(|| self.code_unit())??;
        char::decode_utf16([first, second]).next()?.ok()
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.text.get(self.position..self.position + 4)?;
        let unit = u16::from_str_radix(digits, 16).ok();
        let unit = unit.filter(|_| !digits.starts_with('+'))?;
        self.position += 4;
        Some(unit)
    }

    fn skip_space(&mut self) {
        loop {
            match self.peek() {
                Some(b' ' | b'\t' | b'\r' | b'\n') => self.position += 1,
                Some(b'/') if self.syntax == Syntax::Comments => match self.comment_length() {
                    Some(length) => self.position += length,
                    None => return,
                },
                _ => return,
            }
        }
    }

    fn comment_length(&self) -> Option<usize> {
        let rest = &self.text[self.position..];
        if rest.starts_with("//") {
            return Some(rest.find(['\n', '\r']).unwrap_or(rest.len()));
        }
        Some(rest.strip_prefix("/*")?.find("*/")? + "/**/".len())
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.position += usize::from(is_next);
        is_next
    }

    fn eat_word(&mut self, word: &str) -> bool {
        let is_next = self.text[self.position..].starts_with(word);
        if is_next {
            self.position += word.len();
        }
        is_next
    }

    fn place(&self) -> String {
        let before = &self.text[..self.position];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|&c| c != '\n').count() + 1;
        format!("line {line}, column {column}")
    }

    fn expected(&self, what: &str) -> SyntaxError {
        SyntaxError {
            message: format!("invalid JSON at {}: expected {what}", self.place()),
            exceeds_limit: false,
        }
    }

    fn exceeds(&self, limit: usize, unit: &str) -> SyntaxError {
        let place = self.place();
        SyntaxError {
            message: format!("the JSON exceeds the limit of {limit} {unit} at {place}"),
            exceeds_limit: true,
        }
    }
}
