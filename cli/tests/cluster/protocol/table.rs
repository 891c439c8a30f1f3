//! Checks that `docs/reference/kafka-apis.md` lists the API versions that the broker advertises.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::Advertised;

/// Parses the document's rows: `| name | key | ours | Kafka's | remark |`. `–` separates the
/// versions of a range, and `—` means unsupported.
fn documented() -> Result<Advertised> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/kafka-apis.md");
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let mut table = Advertised::new();
    for line in text.lines() {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, _name, key, ours, ..] = cells[..] else {
            continue;
        };
        let (Ok(key), false) = (key.parse(), ours == "—") else {
            continue;
        };
        let (min, max) = ours.split_once('–').unwrap_or((ours, ours));
        table.insert(key, (min.parse()?, max.parse()?));
    }
    Ok(table)
}

/// Checks that the advertised versions equal the documented ones.
pub fn check_document(advertised: &Advertised) -> Result<()> {
    let documented = documented()?;
    ensure!(
        documented == *advertised,
        "docs/reference/kafka-apis.md lists {documented:?}, but the broker advertises {advertised:?}"
    );
    Ok(())
}

/// Whether the document lists this API version as supported by Tidelog.
pub fn is_documented(key: i16, version: i16) -> bool {
    documented().is_ok_and(|table| {
        let range = table.get(&key);
        range.is_some_and(|(min, max)| (*min..=*max).contains(&version))
    })
}
