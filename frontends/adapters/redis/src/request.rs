//! Parses requests, which are arrays of bulk strings or lines of words.

use bytes::{Buf as _, Bytes, BytesMut};

const INLINE_BYTES_MAX: usize = 16 << 10;
const LENGTH_LINE_BYTES_MAX: usize = 32;

#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub arguments: usize,
    /// The maximum total size of the arguments.
    pub bytes: usize,
}

impl Limits {
    pub const UNAUTHENTICATED: Limits = Limits {
        arguments: 10,
        bytes: 16 << 10,
    };
    pub const AUTHENTICATED: Limits = Limits {
        arguments: 1 << 17,
        bytes: tidelog_messaging::MESSAGE_BYTES_MAX,
    };
}

/// A parser of requests. It keeps the complete arguments of an incomplete request, so that parsing
/// takes linear time.
#[derive(Default)]
pub struct Parser {
    arguments: Vec<Bytes>,
    missing: usize,
    bytes: usize,
    /// The number of arguments that have been copied out of their read buffers.
    copied: usize,
}

/// The result of parsing, which is `None` while the input is incomplete. After an error, the
/// connection must end.
type Parsed<T> = Result<Option<T>, &'static str>;

/// Parses the number after the first byte. Returns it with the length of its line.
fn length(input: &[u8], max: usize, error: &'static str) -> Parsed<(usize, usize)> {
    let mut value = 0;
    for at in 1..LENGTH_LINE_BYTES_MAX {
        match input[at..] {
            [] | [b'\r'] => return Ok(None),
            [b'\r', b'\n', ..] if at > 1 => return Ok(Some((value, at + 2))),
            [digit @ b'0'..=b'9', ..] => value = value * 10 + usize::from(digit - b'0'),
            _ => break,
        }
        if value > max {
            break;
        }
    }
    Err(error)
}

fn inline(input: &mut BytesMut) -> Parsed<Vec<Bytes>> {
    let Some(end) = memchr::memchr(b'\n', &input[..input.len().min(INLINE_BYTES_MAX)]) else {
        return (input.len() < INLINE_BYTES_MAX)
            .then_some(None)
            .ok_or("too big inline request");
    };
    let line = input.split_to(end + 1).freeze();
    let words = line
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    let words: Vec<_> = words.map(|word| line.slice_ref(word)).collect();
    // HTTP is rejected, because a web page could otherwise make a browser send commands as the body
    // of a request.
    if words.first().is_some_and(|word| {
        word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:")
    }) {
        return Err("this port does not serve HTTP");
    }
    match memchr::memchr2(b'"', b'\'', &line) {
        Some(_) => Err("quotes in inline requests are not supported"),
        None => Ok(Some(words)),
    }
}

impl Parser {
    /// Copies the arguments of the incomplete request, because they would otherwise keep their read
    /// buffers alive. Returns their memory.
    pub fn detach(&mut self) -> usize {
        if self.arguments.is_empty() {
            return 0;
        }
        for argument in &mut self.arguments[self.copied..] {
            *argument = Bytes::copy_from_slice(argument);
        }
        self.copied = self.arguments.len();
        self.bytes + self.arguments.capacity() * size_of::<Bytes>()
    }

    /// Takes the next request, which has at least one argument, from `input`.
    pub fn next(&mut self, input: &mut BytesMut, limits: Limits) -> Parsed<Vec<Bytes>> {
        while let Some(first) = input.first() {
            match (self.missing, first) {
                (0, b'*') => {
                    let Some((count, line)) =
                        length(input, limits.arguments, "invalid multibulk length")?
                    else {
                        break;
                    };
                    input.advance(line);
                    (self.missing, self.bytes, self.copied) = (count, 0, 0);
                    self.arguments.reserve(count.min(64));
                }
                (0, _) => match inline(input)? {
                    Some(words) if words.is_empty() => {}
                    words => return Ok(words),
                },
                (_, b'$') => {
                    let found = length(
                        input,
                        limits.bytes.saturating_sub(self.bytes),
                        "invalid bulk length",
                    )?;
                    let Some((bytes, line)) =
                        found.filter(|(bytes, line)| input.len() >= line + bytes + 2)
                    else {
                        break;
                    };
                    if !input[line + bytes..].starts_with(b"\r\n") {
                        return Err("a bulk string is longer than its length");
                    }
                    input.advance(line);
                    self.arguments.push(input.split_to(bytes).freeze());
                    input.advance(2);
                    (self.missing, self.bytes) = (self.missing - 1, self.bytes + bytes);
                    if self.missing == 0 {
                        return Ok(Some(std::mem::take(&mut self.arguments)));
                    }
                }
                _ => return Err("expected '$'"),
            }
        }
        Ok(None)
    }
}

/// Appends an array of bulk strings.
pub fn encode(arguments: &[Bytes], out: &mut Vec<u8>) {
    crate::reply::header(out, b'*', arguments.len());
    for argument in arguments {
        crate::reply::bulk(out, argument);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn parse(wire: &[u8], chunk_bytes: usize) -> Result<Vec<Vec<Bytes>>, &'static str> {
        let (mut parser, mut input, mut all) = (Parser::default(), BytesMut::new(), Vec::new());
        for chunk in wire.chunks(chunk_bytes) {
            input.extend_from_slice(chunk);
            while let Some(request) = parser.next(&mut input, Limits::UNAUTHENTICATED)? {
                all.push(request);
            }
        }
        Ok(all)
    }

    proptest! {
        #[test]
        fn requests_survive_any_fragmentation(
            requests in vec(vec(vec(any::<u8>(), 0..20).prop_map(Bytes::from), 1..6), 0..5),
            chunk_bytes in 1..40usize,
        ) {
            let mut wire = Vec::new();
            requests.iter().for_each(|request| encode(request, &mut wire));
            prop_assert_eq!(parse(&wire, chunk_bytes), Ok(requests));
        }

        #[test]
        fn malformed_input_has_one_outcome(wire in "([*$][0-2]\r\n|[*$a1 \r\n-]|\r\n){0,12}") {
            prop_assert_eq!(parse(wire.as_bytes(), 1), parse(wire.as_bytes(), 100));
        }
    }

    #[test]
    fn limits_apply_before_the_data_arrives() {
        let (endless, zeros) = ("a".repeat(INLINE_BYTES_MAX), format!("*{:040}", 0));
        for wire in [
            "*11",
            "*1\r\n$16385",
            "*2\r\n$1\r\na\r\n$16384",
            "*1\r\n$-1",
            "*1\r\n*1",
            "POST /\n",
            &endless,
            &zeros,
        ] {
            assert!(parse(wire.as_bytes(), 7).is_err(), "{wire}");
        }
        assert_eq!(parse(b"\r\n*0\r\nECHO  a\n", 1).unwrap(), [["ECHO", "a"]]);
    }
}
