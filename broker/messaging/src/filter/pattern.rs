//! Wildcard patterns, matched in one pass over the text (the shift-and algorithm).

/// The most characters that a pattern matches one by one. Each needs one bit of the matcher's
/// state, and so does the start.
const CHARACTERS_MAX: u32 = u128::BITS - 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatternPart {
    Literal(char),
    /// Any one character.
    One,
    /// Any number of characters.
    Many,
}

/// A pattern that matches a whole string. After the prefix, bit `n` of the matcher's state is set
/// if the text so far matches the first `n` parts that are not [`PatternPart::Many`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pattern {
    /// The literals before the first wildcard.
    prefix: String,
    /// The states that each character can enter, sorted by character.
    literals: Vec<(char, u128)>,
    /// The states that any character can enter.
    wildcards: u128,
    /// The states that any character can stay in.
    loops: u128,
    last_state: u32,
}

impl Pattern {
    /// Compiles a pattern. Fails if more than 127 parts other than `Many` follow the literal
    /// prefix.
    pub fn new(parts: impl IntoIterator<Item = PatternPart>) -> Result<Pattern, String> {
        let mut pattern = Pattern::default();
        for part in parts {
            let is_in_prefix = pattern.wildcards | pattern.loops == 0;
            match part {
                PatternPart::Literal(literal) if is_in_prefix => pattern.prefix.push(literal),
                PatternPart::Many => pattern.loops |= 1 << pattern.last_state,
                PatternPart::One => pattern.wildcards |= pattern.add_state()?,
                PatternPart::Literal(literal) => {
                    let state = pattern.add_state()?;
                    match pattern.find(literal) {
                        Ok(index) => pattern.literals[index].1 |= state,
                        Err(index) => pattern.literals.insert(index, (literal, state)),
                    }
                }
            }
        }
        Ok(pattern)
    }

    fn add_state(&mut self) -> Result<u128, String> {
        if self.last_state == CHARACTERS_MAX {
            return Err(format!(
                "a pattern has at most {CHARACTERS_MAX} characters from its first wildcard on"
            ));
        }
        self.last_state += 1;
        Ok(1 << self.last_state)
    }

    fn find(&self, character: char) -> Result<usize, usize> {
        (self.literals).binary_search_by_key(&character, |(literal, _)| *literal)
    }

    pub fn matches(&self, text: &str) -> bool {
        let Some(rest) = text.strip_prefix(&self.prefix) else {
            return false;
        };
        let accepting = 1u128 << self.last_state;
        let mut states = 1u128;
        for character in rest.chars() {
            if states == 0 || states & self.loops & accepting != 0 {
                break;
            }
            let literal = self.find(character).map_or(0, |at| self.literals[at].1);
            states = ((states << 1) & (literal | self.wildcards)) | (states & self.loops);
        }
        states & accepting != 0
    }
}
