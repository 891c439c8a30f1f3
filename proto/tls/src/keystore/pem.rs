//! Parses PEM (RFC 7468) from files and from settings, whose values may have lost their line
//! breaks.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// A longer label has run into its block. Errors quote the label, and must not quote a key.
const LABEL_BYTES_MAX: usize = 48;

/// The content between a BEGIN and an END line.
#[derive(Debug, PartialEq, Eq)]
pub struct Block<'a> {
    pub label: &'a str,
    pub der: Vec<u8>,
    /// The header `DEK-Info` of a key in OpenSSL's traditional encryption.
    pub encryption: Option<&'a str>,
}

pub fn is_pem(bytes: &[u8]) -> bool {
    bytes.windows(BEGIN.len()).any(|at| at == BEGIN.as_bytes())
}

/// Parses all blocks and ignores the text around them.
///
/// # Errors
/// Describes the first malformed block.
pub fn blocks(text: &str) -> Result<Vec<Block<'_>>, String> {
    let mut blocks = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once(BEGIN) {
        let (label, after) = after
            .split_once(DASHES)
            .filter(|(label, _)| label.len() <= LABEL_BYTES_MAX)
            .ok_or("a -----BEGIN line lacks its closing dashes")?;
        let (body, after) = after
            .split_once(END)
            .ok_or_else(|| format!("missing -----END {label}-----"))?;
        let ends = after.strip_prefix(label);
        rest = ends
            .and_then(|after| after.strip_prefix(DASHES))
            .ok_or_else(|| format!("-----BEGIN {label}----- is closed with a different label"))?;
        let headed = body.split_once("DEK-Info:").map(|(_, rest)| rest);
        let mut words = headed.unwrap_or(body).split_ascii_whitespace();
        let encryption = headed.and_then(|_| words.next());
        let body: String = words.collect();
        let der = BASE64.decode(body);
        let der = der.map_err(|error| format!("{label} is corrupt: {error}"))?;
        blocks.push(Block {
            label,
            der,
            encryption,
        });
    }
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_error_does_not_quote_a_key_after_a_broken_label() {
        let key = "SECRET".repeat(10);
        let text = format!("-----BEGIN PRIVATE KEY\n{key}\n-----END PRIVATE KEY-----");
        let error = blocks(&text).unwrap_err();
        assert_eq!(error, "a -----BEGIN line lacks its closing dashes");
    }

    proptest! {
        /// Covers any line wrapping and any text between the blocks.
        #[test]
        fn blocks_round_trip(
            blocks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..99), 0..4),
            width in 1_usize..80,
            end in "\n|\r\n| |\n\n",
            between in "[a-z :=\n-]{0,9}",
        ) {
            let mut text = between.clone();
            for der in &blocks {
                let body = BASE64.encode(der);
                let lines = body.as_bytes().chunks(width).map(String::from_utf8_lossy);
                let body = lines.collect::<Vec<_>>().join(&end);
                text += &format!("-----BEGIN A KEY-----{end}{body}{end}-----END A KEY-----{between}");
            }
            let read = super::blocks(&text).expect("PEM");
            let expected = blocks.into_iter().map(|der| Block { label: "A KEY", der, encryption: None });
            prop_assert_eq!(read, expected.collect::<Vec<_>>());
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in "(-----BEGIN |-----END |-----|A|=|[a-z\n ]){0,12}") {
            let _ = super::blocks(&text);
        }
    }
}
