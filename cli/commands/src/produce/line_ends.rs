//! Decides which byte ends the lines of the input, and says so if that may be a surprise.
//!
//! As in other text files, a carriage return alone ends a line only if the input has no line feed, so
//! that a record can contain carriage returns. Within a JSON value, it is white space.

/// The line ending style detected in the input so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineEnds {
    /// No line feed has been read yet.
    Undecided(Content),
    LineFeed,
    CarriageReturn(Option<Nesting>),
}

/// What the lines of the input are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    Raw,
    Text,
    Json,
}

/// Follows the brackets of JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// Takes the next byte, and returns whether a value is still open.
    fn is_open_after(&mut self, byte: u8) -> bool {
        let is_escaped = std::mem::take(&mut self.is_escaped);
        match (self.is_in_string, byte) {
            // No string can contain a line end, so a malformed record ends here.
            (true, b'\r') | (_, b'\n') => *self = Nesting::default(),
            _ if is_escaped => {}
            (_, b'"') => self.is_in_string = !self.is_in_string,
            (true, b'\\') => self.is_escaped = true,
            (false, b'{' | b'[') => self.depth += 1,
            (false, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        self.depth > 0
    }
}

impl LineEnds {
    pub fn new(content: Content) -> LineEnds {
        match content {
            Content::Raw => LineEnds::LineFeed,
            _ => LineEnds::Undecided(content),
        }
    }

    /// Makes line feeds end the lines of `text`, whose bytes from `new_from` on have just been read.
    /// `is_final` means that the decision cannot wait for more input. Returns the position from which
    /// on `text` may have line feeds.
    pub fn normalize(&mut self, text: &mut [u8], mut new_from: usize, is_final: bool) -> usize {
        if let LineEnds::Undecided(content) = *self {
            let line_feed = text[new_from..].iter().position(|&byte| byte == b'\n');
            if line_feed.is_none() && !is_final {
                return new_from;
            }
            let first_line = &text[..line_feed.map_or(text.len(), |at| new_from + at)];
            if let Some(notice) =
                notice(first_line, line_feed.is_some()).filter(|_| content == Content::Text)
            {
                eprintln!("tidelog: {notice}");
            }
            *self = LineEnds::LineFeed;
            if line_feed.is_none() && is_text_with_carriage_returns(first_line) {
                (*self, new_from) = (
                    LineEnds::CarriageReturn((content == Content::Json).then(Nesting::default)),
                    0,
                );
            }
        }
        if let LineEnds::CarriageReturn(nesting) = self {
            for byte in &mut text[new_from..] {
                let is_open = nesting
                    .as_mut()
                    .is_some_and(|json| json.is_open_after(*byte));
                if *byte == b'\r' && !is_open {
                    *byte = b'\n';
                }
            }
        }
        new_from
    }
}

fn is_text_with_carriage_returns(line: &[u8]) -> bool {
    let is_binary = |byte: &u8| byte.is_ascii_control() && !b"\t\r".contains(byte);
    line.contains(&b'\r') && !line.iter().any(is_binary)
}

fn notice(first_line: &[u8], has_line_feed: bool) -> Option<&'static str> {
    let line = first_line.strip_suffix(b"\r").unwrap_or(first_line);
    if !is_text_with_carriage_returns(line) {
        None
    } else if has_line_feed {
        Some(
            "line 1 has a carriage return that is part of its record, because line feeds end the lines",
        )
    } else {
        Some(
            "the input has no line feed, so carriage returns end its lines; use --raw to keep them",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(text: &str, content: Content) -> String {
        let mut bytes = text.as_bytes().to_vec();
        LineEnds::new(content).normalize(&mut bytes, 0, true);
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn carriage_returns_end_lines_only_in_text_without_line_feeds() {
        assert_eq!(normalized("a\rb\r", Content::Text), "a\nb\n");
        for unchanged in ["a\rb\nc", "a\r\nb\r", "a\0\rb", "\x08\r\x12"] {
            assert_eq!(normalized(unchanged, Content::Text), unchanged);
        }
        assert_eq!(normalized("a\rb", Content::Raw), "a\rb");
    }

    #[test]
    fn a_first_line_that_may_be_misread_gets_a_notice() {
        assert!(notice(b"a\r", true).is_none() && notice(b"a", false).is_none());
        assert!(
            notice(b"a\rb", true)
                .unwrap()
                .contains("part of its record")
        );
        assert!(notice(b"a\rb", false).unwrap().contains("end its lines"));
    }

    #[test]
    fn a_carriage_return_ends_only_a_complete_json_value() {
        let records = ["{\"a\":\r[1,\r2]}", r#"{"a":"\"{"}"#, "{\"broken", "7"];
        assert_eq!(
            normalized(&records.join("\r"), Content::Json),
            records.join("\n")
        );
    }
}
