use super::*;
use regex::Regex;
use std::collections::BTreeSet;
use std::path::Path;

/// All metric names that `/metrics` can have, without series suffixes.
fn names() -> BTreeSet<String> {
    let metrics = Metrics::new();
    metrics.request("Produce", Duration::ZERO, 0, 0);
    let text = metrics.encode();
    let counted = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let counted = counted.filter_map(|line| line.split(' ').next());
    let mut names: BTreeSet<String> = counted.map(str::to_owned).collect();
    names.insert(page::JOURNAL_SYNC.to_owned());
    let read = (numbers::GAUGES.iter().chain(&numbers::COUNTERS)).map(|m| m.0);
    let read = read.chain(tls::METRICS.iter().map(|m| m.0));
    let read = read.chain(quotas::METRICS.iter().map(|m| m.0));
    let read = read.chain(login::METRICS.iter().map(|m| m.0));
    let read = read.chain(shares::METRICS.iter().map(|m| m.0));
    let read = read.chain(records::METRICS.iter().map(|m| m.0));
    names.extend(read.map(|name| format!("tidelog_{name}")));
    names.extend(process::METRICS.iter().map(|m| format!("process_{}", m.0)));
    names
}

#[test]
fn dashboard_and_alerts_ask_for_metrics_that_there_are() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let name = Regex::new(r"\b(?:tidelog|process)_\w+").expect("valid");
    let known = names();
    for file in ["grafana/tidelog.json", "prometheus/alerts.yml"] {
        let text = std::fs::read_to_string(deploy.join(file)).expect(file);
        let asked: BTreeSet<&str> = name.find_iter(&text).map(|found| found.as_str()).collect();
        assert!(asked.len() > 10, "{file} has {asked:?}");
        for series in asked {
            let endings = ["_total", "_bucket", "_sum", "_count"].into_iter();
            let mut plain = endings.filter_map(|ending| series.strip_suffix(ending));
            let is_known = known.contains(series) || plain.any(|name| known.contains(name));
            assert!(is_known, "{file}: {series}");
        }
    }
}
