//! Splits a selector into tokens.

use super::SyntaxError;
use crate::Value;

/// The symbols of the language. A longer symbol precedes the shorter ones that it begins with, so
/// that it is matched first.
const SYMBOLS: [&str; 16] = [
    "<>", "!=", "<=", ">=", "<", ">", "=", "+", "-", "*", "/", "%", "(", ")", ",", ";",
];

#[derive(Debug, Clone, PartialEq)]
pub enum Token<'a> {
    /// A keyword or a name. It may contain periods.
    Word(&'a str),
    /// A name between double quotes or square brackets.
    QuotedName(String),
    Text(String),
    /// A number, which is never negative because a sign is a separate symbol.
    Number(Value),
    Symbol(&'static str),
    End,
}

/// Splits a selector into tokens, each with its offset in bytes. The last token is [`Token::End`].
pub fn split(sql: &str) -> Result<Vec<(usize, Token<'_>)>, SyntaxError> {
    let mut tokens = Vec::new();
    let mut rest = sql.trim_start();
    while let Some(first) = rest.chars().next() {
        let offset = sql.len() - rest.len();
        let (token, after) = next(first, rest).map_err(|why| SyntaxError::new(offset, why))?;
        tokens.push((offset, token));
        rest = after.trim_start();
    }
    tokens.push((sql.len(), Token::End));
    Ok(tokens)
}

/// Returns the token that begins with `first`, and the text after it.
fn next(first: char, text: &str) -> Result<(Token<'_>, &str), String> {
    match first {
        '\'' => quoted(&text[1..], '\'').map(|(text, rest)| (Token::Text(text), rest)),
        '"' => quoted(&text[1..], '"').map(|(name, rest)| (Token::QuotedName(name), rest)),
        '[' => quoted(&text[1..], ']').map(|(name, rest)| (Token::QuotedName(name), rest)),
        '0'..='9' | '.' => {
            let (literal, rest) = text.split_at(number_length(text));
            let value = number(literal).ok_or("the number is malformed or too large")?;
            Ok((Token::Number(value), rest))
        }
        _ if is_in_word(first) => {
            let (word, rest) = text.split_at(text.find(|c| !is_in_word(c)).unwrap_or(text.len()));
            Ok((Token::Word(word), rest))
        }
        _ => match SYMBOLS.into_iter().find(|symbol| text.starts_with(symbol)) {
            Some(symbol) => Ok((Token::Symbol(symbol), &text[symbol.len()..])),
            None => Err(format!("unexpected character {first:?}")),
        },
    }
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$' | '.')
}

/// Reads up to `closing`, which stands for itself when it is doubled.
fn quoted(mut text: &str, closing: char) -> Result<(String, &str), String> {
    let mut content = String::new();
    while let Some((part, rest)) = text.split_once(closing) {
        content.push_str(part);
        match rest.strip_prefix(closing) {
            Some(rest) => text = rest,
            None => return Ok((content, rest)),
        }
        content.push(closing);
    }
    Err(format!("the closing {closing} is missing"))
}

fn number_length(text: &str) -> usize {
    let is_decimal = !text.starts_with("0x") && !text.starts_with("0X");
    let end = text.char_indices().find(|&(offset, character)| {
        let is_in_exponent = is_decimal && text[..offset].ends_with(['e', 'E']);
        !(is_in_word(character) || is_in_exponent && matches!(character, '+' | '-'))
    });
    end.map_or(text.len(), |(offset, _)| offset)
}

/// Parses a numeric literal. JMS uses Java's literals, with their suffixes. Leading zeros do not
/// mean octal here.
fn number(literal: &str) -> Option<Value> {
    let literal = literal.to_ascii_lowercase();
    let integer = literal.strip_suffix('l').unwrap_or(&literal);
    if let Some(digits) = integer.strip_prefix("0x") {
        return u64::from_str_radix(digits, 16).ok().map(Value::U64);
    }
    if integer.bytes().all(|byte| byte.is_ascii_digit()) {
        return integer.parse().ok().map(Value::U64);
    }
    if let Some(digits) = literal.strip_suffix('f') {
        let float: f32 = digits.parse().ok()?;
        return float.is_finite().then_some(Value::F32(float));
    }
    let float: f64 = literal.strip_suffix('d').unwrap_or(&literal).parse().ok()?;
    float.is_finite().then_some(Value::F64(float))
}
