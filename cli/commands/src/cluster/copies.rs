//! The part of `tidelog cluster status` that shows the replicas which are being copied.

use crate::output::Table;
use crate::units::{duration, size};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};
use tidelog_ops::inspection::CopyReport;

/// Prints a row for each broker that receives copies, and nothing if none does.
pub fn print_text(copies: &BTreeMap<i32, CopyReport>, out: &mut impl Write) -> io::Result<()> {
    let active = Vec::from_iter(copies.iter().filter(|(_, report)| report.replicas > 0));
    if active.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(["COPYING TO", "REPLICAS", "LEFT", "RATE", "TIME LEFT"]);
    for (broker, report) in active {
        let replicas = match report.waiting_for_space {
            0 => report.replicas.to_string(),
            waiting => format!("{} ({waiting} waiting for space)", report.replicas),
        };
        let time_left = match report.remaining_seconds {
            Some(seconds) => duration(seconds as f64),
            None => report
                .outlook()
                .obstacle()
                .unwrap_or("not known yet")
                .to_owned(),
        };
        table.row([
            format!("broker {broker}"),
            replicas,
            size(report.remaining_bytes as i64),
            format!("{}/s", size(report.bytes_per_second as i64)),
            time_left,
        ]);
    }
    writeln!(out)?;
    table.print(out)
}

pub fn to_json(report: &CopyReport) -> Value {
    json!({
        "replicas": report.replicas,
        "replicas_waiting_for_space": report.waiting_for_space,
        "remaining_bytes": report.remaining_bytes,
        "bytes_per_second": report.bytes_per_second,
        "remaining_seconds": report.remaining_seconds,
        "outlook": (report.replicas > 0).then(|| report.outlook().name()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_ops::inspection::Outlook;

    fn text(report: CopyReport) -> String {
        let mut out = Vec::new();
        print_text(&BTreeMap::from([(3, report)]), &mut out).unwrap();
        Vec::from_iter(String::from_utf8(out).unwrap().split_whitespace()).join(" ")
    }

    #[test]
    fn a_copy_shows_its_time_or_its_obstacle() {
        const OF_A_NEWER_BROKER: i32 = 99;
        assert_eq!(text(CopyReport::default()), "");
        for (outlook, remaining_seconds, expected) in [
            (Outlook::Finishes as i32, Some(90), "1 min 30 s"),
            (
                Outlook::LoadTooHigh as i32,
                None,
                "the load is too high to catch up",
            ),
            (OF_A_NEWER_BROKER, None, "not known yet"),
        ] {
            let shown = text(CopyReport {
                replicas: 2,
                remaining_bytes: 90_000_000,
                bytes_per_second: 1_000_000,
                outlook,
                remaining_seconds,
                ..CopyReport::default()
            });
            let row = format!("broker 3 2 90.0 MB 1.0 MB/s {expected}");
            assert!(shown.ends_with(&row), "{shown}");
        }
    }
}
