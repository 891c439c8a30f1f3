//! Compiles an SQL selector by recursive descent. From the weakest to the strongest, the operators
//! are `OR`, `AND`, `NOT`, the predicates, `+ -`, `* / %` and the signs.

use super::expression::{Comparison, Expression, Field, Operator};
use super::pattern::{Pattern, PatternPart};
use super::tokens::{self, Token};
use super::{FILTER_DEPTH_MAX, FILTER_NAMES_MAX, SyntaxError};
use crate::{Value, extension};

type Result<T> = std::result::Result<T, SyntaxError>;

const KEYWORDS: [&str; 11] = [
    "AND", "BETWEEN", "ESCAPE", "FALSE", "IN", "IS", "LIKE", "NOT", "NULL", "OR", "TRUE",
];
const COMPARISONS: [(&str, Comparison); 7] = [
    ("=", Comparison::Equal),
    ("<>", Comparison::NotEqual),
    ("!=", Comparison::NotEqual),
    ("<", Comparison::Less),
    ("<=", Comparison::LessOrEqual),
    (">", Comparison::Greater),
    (">=", Comparison::GreaterOrEqual),
];
pub const ADDITIVE: [(&str, Operator); 2] = [("+", Operator::Add), ("-", Operator::Subtract)];
const MULTIPLICATIVE: [(&str, Operator); 3] = [
    ("*", Operator::Multiply),
    ("/", Operator::Divide),
    ("%", Operator::Remainder),
];
const JMS_FIELDS: [(&str, Field); 8] = [
    ("JMSDeliveryMode", Field::DeliveryMode),
    ("JMSMessageID", Field::Id),
    ("JMSCorrelationID", Field::CorrelationId),
    ("JMSType", Field::Subject),
    ("JMSPriority", Field::Priority),
    ("JMSTimestamp", Field::SentMs),
    ("JMSXGroupID", Field::Key),
    ("JMSXUserID", Field::User),
];
/// The fields whose names follow `sys.`. Their case does not matter.
const SYSTEM_FIELDS: [(&str, Field); 19] = [
    ("To", Field::Extension(extension::TO)),
    (
        "ReplyToSessionId",
        Field::Extension(extension::REPLY_TO_KEY),
    ),
    ("Origin", Field::Extension(extension::ORIGIN)),
    ("Key", Field::Key),
    ("SessionId", Field::Key),
    ("PartitionKey", Field::Key),
    ("MessageId", Field::Id),
    ("CorrelationId", Field::CorrelationId),
    ("ReplyTo", Field::ReplyTo),
    ("Subject", Field::Subject),
    ("Label", Field::Subject),
    ("ContentType", Field::ContentType),
    ("ContentEncoding", Field::ContentEncoding),
    ("Exchange", Field::Exchange),
    ("RoutingKey", Field::RoutingKey),
    ("UserId", Field::User),
    ("Priority", Field::Priority),
    ("TimeToLive", Field::TtlMs),
    ("Timestamp", Field::SentMs),
];

pub fn parse(sql: &str) -> Result<Expression> {
    let mut parser = Parser::new(sql)?;
    let expression = parser.disjunction()?;
    if !parser.is_at_end() {
        return Err(parser.error("expected an operator or the end"));
    }
    condition(0, expression)
}

pub struct Parser<'a> {
    tokens: Vec<(usize, Token<'a>)>,
    /// The index of the next token. It never moves past [`Token::End`].
    next: usize,
    depth: usize,
    names: usize,
}

type Rule<'a> = fn(&mut Parser<'a>) -> Result<Expression>;

impl<'a> Parser<'a> {
    pub fn new(sql: &'a str) -> Result<Parser<'a>> {
        Ok(Parser {
            tokens: tokens::split(sql)?,
            next: 0,
            depth: 0,
            names: 0,
        })
    }

    pub fn is_at_end(&self) -> bool {
        *self.peek() == Token::End
    }

    /// Returns whether a parenthesis follows the next token.
    pub fn is_at_call(&self) -> bool {
        matches!(
            self.tokens.get(self.next + 1),
            Some((_, Token::Symbol("(")))
        )
    }

    fn peek(&self) -> &Token<'a> {
        &self.tokens[self.next].1
    }

    pub fn offset(&self) -> usize {
        self.tokens[self.next].0
    }

    pub fn error(&self, reason: impl Into<String>) -> SyntaxError {
        SyntaxError::new(self.offset(), reason)
    }

    /// Skips the next token if it is this keyword or symbol.
    pub fn accept(&mut self, expected: &str) -> bool {
        let is_next = match self.peek() {
            Token::Word(text) | Token::Symbol(text) => text.eq_ignore_ascii_case(expected),
            _ => false,
        };
        self.next += usize::from(is_next);
        is_next
    }

    pub fn accept_any<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        let found = choices.iter().find(|(text, _)| self.accept(text));
        found.map(|(_, choice)| *choice)
    }

    pub fn expect(&mut self, expected: &str) -> Result<()> {
        match self.accept(expected) {
            true => Ok(()),
            false => Err(self.error(format!("expected '{expected}'"))),
        }
    }

    fn nested(&mut self, rule: Rule<'a>) -> Result<Expression> {
        if self.depth == FILTER_DEPTH_MAX {
            return Err(self.error(format!("more than {FILTER_DEPTH_MAX} levels of nesting")));
        }
        self.depth += 1;
        let expression = rule(self);
        self.depth -= 1;
        expression
    }

    fn disjunction(&mut self) -> Result<Expression> {
        self.conditions("OR", Self::conjunction, Expression::Any)
    }

    fn conjunction(&mut self) -> Result<Expression> {
        self.conditions("AND", Self::negation, Expression::All)
    }

    fn conditions(
        &mut self,
        keyword: &str,
        rule: Rule<'a>,
        combine: fn(Vec<Expression>) -> Expression,
    ) -> Result<Expression> {
        let (offset, first) = (self.offset(), rule(self)?);
        if !self.accept(keyword) {
            return Ok(first);
        }
        let mut conditions = vec![condition(offset, first)?];
        loop {
            conditions.push(condition(self.offset(), rule(self)?)?);
            if !self.accept(keyword) {
                return Ok(combine(conditions));
            }
        }
    }

    fn negation(&mut self) -> Result<Expression> {
        if !self.accept("NOT") {
            return self.predicate();
        }
        let negated = condition(self.offset(), self.nested(Self::negation)?)?;
        Ok(Expression::Not(Box::new(negated)))
    }

    fn predicate(&mut self) -> Result<Expression> {
        let value = Box::new(self.sum()?);
        if let Some(comparison) = self.accept_any(&COMPARISONS) {
            let other = Box::new(self.sum()?);
            return Ok(Expression::Compare(value, comparison, other));
        }
        let is_null_test = self.accept("IS");
        let is_negated = self.accept("NOT");
        let predicate = if is_null_test {
            self.expect("NULL")?;
            Expression::IsNull(value)
        } else if self.accept("BETWEEN") {
            let low = Box::new(self.sum()?);
            self.expect("AND")?;
            let high = Box::new(self.sum()?);
            Expression::Between { value, low, high }
        } else if self.accept("IN") {
            Expression::In(value, self.list()?)
        } else if self.accept("LIKE") {
            Expression::Like(value, self.pattern()?)
        } else if is_negated {
            return Err(self.error("expected 'BETWEEN', 'IN' or 'LIKE'"));
        } else {
            *value
        };
        Ok(match is_negated {
            true => Expression::Not(Box::new(predicate)),
            false => predicate,
        })
    }

    fn list(&mut self) -> Result<Vec<Value>> {
        self.expect("(")?;
        let mut values = Vec::new();
        loop {
            let offset = self.offset();
            match self.signed()? {
                Expression::Literal(value) => values.push(value),
                _ => return Err(SyntaxError::new(offset, "expected a literal")),
            }
            if !self.accept(",") {
                return self.expect(")").map(|()| values);
            }
        }
    }

    fn text(&mut self) -> Result<String> {
        let Token::Text(text) = self.peek().clone() else {
            return Err(self.error("expected a string in single quotes"));
        };
        self.next += 1;
        Ok(text)
    }

    fn pattern(&mut self) -> Result<Pattern> {
        let (offset, pattern) = (self.offset(), self.text()?);
        let mut escape = None;
        if self.accept("ESCAPE") {
            let error = self.error("ESCAPE takes one character");
            escape = Some(self.text()?.parse().map_err(|_| error)?);
        }
        like_pattern(&pattern, escape).map_err(|reason| SyntaxError::new(offset, reason))
    }

    fn sum(&mut self) -> Result<Expression> {
        self.arithmetic(&ADDITIVE, Self::product)
    }

    pub fn product(&mut self) -> Result<Expression> {
        self.arithmetic(&MULTIPLICATIVE, Self::signed)
    }

    fn arithmetic(&mut self, operators: &[(&str, Operator)], rule: Rule<'a>) -> Result<Expression> {
        let (offset, first) = (self.offset(), rule(self)?);
        let mut rest = Vec::new();
        while let Some(operator) = self.accept_any(operators) {
            rest.push((operator, number(self.offset(), rule(self)?)?));
        }
        if rest.is_empty() {
            return Ok(first);
        }
        let first = Box::new(number(offset, first)?);
        Ok(Expression::Arithmetic(first, rest))
    }

    fn signed(&mut self) -> Result<Expression> {
        let Some(sign) = self.accept_any(&ADDITIVE) else {
            return self.primary();
        };
        let operand = number(self.offset(), self.nested(Self::signed)?)?;
        // A signed literal must remain a literal, for the lists of IN.
        if let Expression::Literal(value) = &operand
            && let Some(value) = with_sign(sign, value)
        {
            return Ok(Expression::Literal(value));
        }
        let zero = Box::new(Expression::Literal(Value::U64(0)));
        Ok(Expression::Arithmetic(zero, vec![(sign, operand)]))
    }

    fn primary(&mut self) -> Result<Expression> {
        if self.accept("(") {
            let inner = self.nested(Self::disjunction)?;
            return self.expect(")").map(|()| inner);
        }
        // In JMS, `exists` can be the name of a property.
        if self.is_at_call() && self.accept("EXISTS") {
            return self.exists();
        }
        let literal = match self.peek() {
            Token::Number(value) => value.clone(),
            Token::Text(text) => Value::text(text),
            Token::Word(word) if word.eq_ignore_ascii_case("TRUE") => Value::Bool(true),
            Token::Word(word) if word.eq_ignore_ascii_case("FALSE") => Value::Bool(false),
            Token::Word(word) if word.eq_ignore_ascii_case("NULL") => Value::Null,
            _ => return self.name(),
        };
        self.next += 1;
        Ok(Expression::Literal(literal))
    }

    fn exists(&mut self) -> Result<Expression> {
        self.expect("(")?;
        let exists = match self.name()? {
            Expression::Property(name) => Expression::Exists(name),
            field => Expression::Not(Box::new(Expression::IsNull(Box::new(field)))),
        };
        self.expect(")").map(|()| exists)
    }

    pub fn name(&mut self) -> Result<Expression> {
        if self.peek() == &Token::Word("user.") {
            self.next += 1;
        }
        let is_keyword = |word: &str| KEYWORDS.iter().any(|it| it.eq_ignore_ascii_case(word));
        let named = match self.peek() {
            Token::QuotedName(name) => Expression::Property(name.clone()),
            Token::Word(word) if !is_keyword(word) => {
                resolve(word).ok_or_else(|| self.error(format!("unknown field '{word}'")))?
            }
            _ => return Err(self.error("expected a name or a value")),
        };
        if self.names == FILTER_NAMES_MAX {
            return Err(self.error(format!("more than {FILTER_NAMES_MAX} names; use IN")));
        }
        self.names += 1;
        self.next += 1;
        Ok(named)
    }
}

/// Resolves a name to a field or a property. Returns `None` for an unknown name after `sys.`.
fn resolve(word: &str) -> Option<Expression> {
    match word.split_once('.') {
        Some((scope, name)) if scope.eq_ignore_ascii_case("user") => {
            Some(Expression::Property(name.to_owned()))
        }
        Some((scope, name)) if scope.eq_ignore_ascii_case("sys") => {
            let mut fields = SYSTEM_FIELDS.iter();
            let (_, field) = fields.find(|(known, _)| known.eq_ignore_ascii_case(name))?;
            Some(Expression::Field(*field))
        }
        // Every message is stored durably.
        _ => Some(match JMS_FIELDS.iter().find(|(known, _)| *known == word) {
            Some((_, field)) => Expression::Field(*field),
            None => Expression::Property(word.to_owned()),
        }),
    }
}

fn with_sign(sign: Operator, value: &Value) -> Option<Value> {
    match (sign, value) {
        (Operator::Add, _) => Some(value.clone()),
        (_, Value::U64(value)) => 0i64.checked_sub_unsigned(*value).map(Value::I64),
        (_, Value::F32(value)) => Some(Value::F32(-value)),
        (_, Value::F64(value)) => Some(Value::F64(-value)),
        _ => None,
    }
}

/// Rejects an expression that cannot be true or false for any message.
fn condition(offset: usize, expression: Expression) -> Result<Expression> {
    match expression {
        Expression::Literal(Value::Bool(_) | Value::Null) => Ok(expression),
        Expression::Literal(_) | Expression::Arithmetic(..) | Expression::Field(_) => {
            Err(SyntaxError::new(offset, "expected a condition"))
        }
        _ => Ok(expression),
    }
}

/// Rejects conditions and string literals in arithmetic.
fn number(offset: usize, expression: Expression) -> Result<Expression> {
    let can_be_number = match &expression {
        Expression::Literal(value) => !matches!(value, Value::Bool(_) | Value::Text(_)),
        Expression::Property(_) | Expression::Field(_) | Expression::Arithmetic(..) => true,
        _ => false,
    };
    match can_be_number {
        true => Ok(expression),
        false => Err(SyntaxError::new(offset, "expected a number")),
    }
}

fn like_pattern(pattern: &str, escape: Option<char>) -> std::result::Result<Pattern, String> {
    let mut parts = Vec::new();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        parts.push(match character {
            _ if Some(character) == escape => {
                let escaped = characters.next();
                PatternPart::Literal(escaped.ok_or("the pattern ends with the escape character")?)
            }
            '%' => PatternPart::Many,
            '_' => PatternPart::One,
            _ => PatternPart::Literal(character),
        });
    }
    Pattern::new(parts)
}
