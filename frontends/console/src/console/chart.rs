//! Small server-rendered charts of the last hour's metrics. The template is in `chart.html`: `{%
//! import "chart.html" as charts %}`, then `{% call charts::chart(chart) %}{% endcall %}`.
//!
//! The image is stretched to fit its container, so it contains only curves. All labels are outside
//! it, at normal text size.

use super::format;
use super::time::Moment;
use crate::stats::Series;
use std::fmt::Write as _;

/// The height of the image; its width is the number of points.
const HEIGHT: f64 = 100.0;
/// A screen cannot resolve more points than this.
const POINTS_MAX: usize = 180;
/// Maximum number of intervals between grid lines.
const STEPS_MAX: f64 = 4.0;

const NO_VALUE: &str = "–";

/// The unit of a chart's labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    BytesPerSecond,
    Count,
    PerSecond,
    Milliseconds,
}

impl Unit {
    /// Formats a value compactly in this unit.
    #[must_use]
    pub fn text(self, value: f64) -> String {
        match self {
            Unit::Bytes => format::size(value.round() as i64),
            Unit::BytesPerSecond => format!("{}/s", format::size(value.round() as i64)),
            Unit::Count => short(value),
            Unit::PerSecond => format!("{}/s", short(value)),
            Unit::Milliseconds if value >= 1000.0 => format!("{} s", short(value / 1000.0)),
            Unit::Milliseconds => format!("{} ms", short(value)),
        }
    }

    /// The smallest round grid step that reaches `max` within the maximum number of intervals.
    fn step(self, max: f64) -> f64 {
        let enough = |step: &f64| step * STEPS_MAX >= max;
        let step = match self {
            Unit::Bytes | Unit::BytesPerSecond => (0..63).map(|n| 2f64.powi(n)).find(enough),
            Unit::Count => round_steps(0).find(enough),
            Unit::PerSecond => round_steps(-1).find(enough),
            Unit::Milliseconds => round_steps(-2).find(enough),
        };
        step.unwrap_or(max)
    }
}

/// The sequence 1, 2, 5, 10 and so on, starting at a power of ten.
fn round_steps(first: i32) -> impl Iterator<Item = f64> {
    (first..19).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(power)))
}

/// `0.25`, `7.5`, `9,999`, `12.5k`, `3M`.
fn short(value: f64) -> String {
    const LARGE: [(f64, &str); 3] = [(1e9, "G"), (1e6, "M"), (1e3, "k")];
    let trimmed = |value: f64, decimals: usize| {
        let text = format!("{value:.decimals$}");
        match text.contains('.') {
            true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
            false => text,
        }
    };
    if value.abs() < 10.0 {
        return trimmed(value, 2);
    }
    if value.abs() < 9_999.5 {
        return format::count(value.round() as i64);
    }
    let unit = LARGE.iter().find(|(unit, _)| value.abs() >= *unit * 0.9995);
    let (unit, name) = unit.copied().unwrap_or((1.0, ""));
    format!("{}{name}", trimmed(value / unit, 1))
}

/// One curve.
#[derive(Debug, Clone)]
pub struct Line {
    /// Empty if the chart has only one curve.
    pub name: String,
    /// The latest value.
    pub last: String,
    pub curve: String,
    /// The path of the area below the curve.
    pub area: String,
}

#[derive(Debug, Clone)]
pub struct Chart {
    pub title: String,
    /// A text description for screen readers.
    pub description: String,
    pub lines: Vec<Line>,
    /// The labels of the grid lines, from the top.
    pub scale: Vec<String>,
    /// The positions of the grid lines.
    pub grid: Vec<f64>,
    /// The path of the spans in which the values are only lower bounds.
    pub gaps: String,
    pub width: usize,
    pub begin: Moment,
    pub end: Moment,
}

impl Chart {
    /// A chart with one curve.
    #[must_use]
    pub fn new(title: &str, unit: Unit, series: &Series) -> Chart {
        Chart::of(title, unit, &[("", series)])
    }

    /// A chart with up to two named curves over the same hour.
    #[must_use]
    pub fn of(title: &str, unit: Unit, all: &[(&str, &Series)]) -> Chart {
        let sampled: Vec<_> = all
            .iter()
            .map(|(name, s)| (*name, *s, downsample(s)))
            .collect();
        let values = sampled.iter().flat_map(|(_, _, points)| points);
        let max = values
            .flatten()
            .fold(0.0, |max: f64, value| max.max(*value));
        let step = unit.step(max);
        let steps = (max / step).ceil().clamp(1.0, STEPS_MAX);
        let width = sampled.iter().map(|(_, _, points)| points.len()).max();
        let width = width.unwrap_or(0).saturating_sub(1).max(1);
        let lines = sampled.iter().map(|(name, series, points)| {
            let (curve, area) = paths(points, step * steps);
            Line {
                name: (*name).to_owned(),
                last: series
                    .last()
                    .map_or(NO_VALUE.to_owned(), |last| unit.text(last)),
                curve,
                area,
            }
        });
        let span = all.iter().map(|(_, series)| series);
        let span = span.max_by_key(|series| series.values.len());
        let gaps = span.map(|span| gaps_of(span)).unwrap_or_default();
        let (begin, end) = span.map_or((0, 0), |span| (span.begin_ms(), span.end_ms));
        let (begin, end) = (Moment::of_ms(begin), Moment::of_ms(end));
        let grid = 0..=steps as usize;
        Chart {
            title: title.to_owned(),
            description: description(title, unit, all, (begin, end)),
            lines: lines.collect(),
            scale: grid
                .clone()
                .rev()
                .map(|n| unit.text(n as f64 * step))
                .collect(),
            grid: grid.map(|n| HEIGHT * n as f64 / steps).collect(),
            gaps: String::new(),
            width,
            begin,
            end,
        }
        .with_gaps(&gaps)
    }

    /// Marks the values as lower bounds wherever `gaps`, which has the same times, is above 0.
    #[must_use]
    pub fn with_gaps(mut self, gaps: &Series) -> Chart {
        let is_gap = |value: &Option<f64>| value.is_some_and(|value| value > 0.0);
        let mut begin = 0;
        for run in downsample(gaps).split(|value| !is_gap(value)) {
            if !run.is_empty() {
                let (left, length) = (begin as f64 - 0.5, run.len());
                let right = (left + length as f64).min(self.width as f64);
                let _ = write!(self.gaps, "M{0} 0H{right}V{HEIGHT}H{0}Z", left.max(0.0));
            }
            begin += run.len() + 1;
        }
        if !self.gaps.is_empty() {
            self.description += "; some values are only lower bounds";
        }
        if is_gap(&gaps.last()) {
            for line in self.lines.iter_mut().filter(|line| line.last != NO_VALUE) {
                line.last.insert_str(0, "at least ");
            }
        }
        self
    }

    /// Whether there are no samples yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lines.iter().all(|line| line.curve.is_empty())
    }
}

/// Is 1 for each value that the series itself calls a lower bound.
fn gaps_of(series: &Series) -> Series {
    let times = (0..series.values.len() as i64).map(|n| series.begin_ms() + n * series.step_ms);
    let values = times.map(|ms| Some(f64::from(u8::from(ms < series.complete_from_ms))));
    Series {
        values: values.collect(),
        ..*series
    }
}

/// Averages neighbouring samples to limit the number of points.
fn downsample(series: &Series) -> Vec<Option<f64>> {
    let group_size = series.values.len().div_ceil(POINTS_MAX).max(1);
    // Group from the end, so that the last point is as recent as possible.
    let groups = series.values.rchunks(group_size);
    let means = groups.map(|group| {
        let known = group.iter().flatten().count();
        (known > 0).then(|| group.iter().flatten().sum::<f64>() / known as f64)
    });
    let mut means: Vec<_> = means.collect();
    means.reverse();
    means
}

/// The SVG paths of the curve and the area below it, with one subpath per run of values without a
/// gap.
fn paths(points: &[Option<f64>], top: f64) -> (String, String) {
    let (mut curve, mut area) = (String::new(), String::new());
    let mut begin = 0;
    for run in points.split(Option::is_none) {
        let heights: Vec<f64> = run
            .iter()
            .flatten()
            .map(|value| (HEIGHT * (1.0 - value / top)).max(0.0))
            .collect();
        if let Some(first) = heights.first() {
            let _ = write!(curve, "M{begin} {first:.1}");
            let _ = write!(area, "M{begin} {HEIGHT}V{first:.1}");
            for (index, height) in heights.iter().enumerate().skip(1) {
                let _ = write!(curve, "L{} {height:.1}", begin + index);
                let _ = write!(area, "L{} {height:.1}", begin + index);
            }
            if heights.len() == 1 {
                // A single point would be invisible.
                let _ = write!(curve, "{}", if begin == 0 { "h.5" } else { "h-.5" });
            }
            let _ = write!(area, "V{HEIGHT}Z");
        }
        begin += run.len() + 1;
    }
    (curve, area)
}

fn description(title: &str, unit: Unit, all: &[(&str, &Series)], span: (Moment, Moment)) -> String {
    let mut text = format!("{title}, {} to {}", span.0.clock(), span.1.clock());
    for (name, series) in all {
        let values = series.values.iter().copied().flatten();
        let least = values.clone().reduce(f64::min);
        let (Some(least), Some(most)) = (least, values.reduce(f64::max)) else {
            continue;
        };
        let _ = write!(text, "; {name}{}", if name.is_empty() { "" } else { " " });
        let _ = write!(text, "{} to {}", unit.text(least), unit.text(most));
        if let Some(last) = series.last() {
            let _ = write!(text, ", {} at the end", unit.text(last));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn series(values: &[Option<f64>]) -> Series {
        Series {
            complete_from_ms: 0,
            end_ms: 3_600_000,
            step_ms: 10_000,
            values: values.to_vec(),
        }
    }

    #[test]
    fn the_values_before_a_restart_are_shaded() {
        let chart = |complete_from_ms| {
            let series = Series {
                end_ms: 40,
                step_ms: 10,
                values: vec![Some(7.0); 4],
                complete_from_ms,
            };
            let chart = Chart::new("Lag", Unit::Count, &series);
            format!("{} {}", chart.lines[0].last, chart.gaps)
        };
        assert_eq!(chart(0), "7 ");
        assert_eq!(chart(25), "7 M0 0H1.5V100H0Z");
        assert_eq!(chart(i64::MAX), "at least 7 M0 0H3V100H0Z");
    }

    #[test]
    fn amounts_are_short() {
        for (unit, value, text) in [
            (Unit::Count, 0.0, "0"),
            (Unit::Count, 9_999.0, "9,999"),
            (Unit::Count, 12_540.0, "12.5k"),
            (Unit::Count, 999_999.0, "1M"),
            (Unit::PerSecond, 0.25, "0.25/s"),
            (Unit::Milliseconds, 0.891, "0.89 ms"),
            (Unit::Milliseconds, 1_500.0, "1.5 s"),
            (Unit::BytesPerSecond, 1536.0, "1.5 KiB/s"),
        ] {
            assert_eq!(unit.text(value), text);
        }
    }

    #[test]
    fn gaps_are_not_interpolated() {
        let values = [Some(1.0), Some(2.0), None, None, Some(4.0)];
        let chart = Chart::new("Lag", Unit::Count, &series(&values));
        assert_eq!(chart.lines[0].curve, "M0 75.0L1 50.0M4 0.0h-.5");
        assert_eq!(
            chart.lines[0].area,
            "M0 100V75.0L1 50.0V100ZM4 100V0.0V100Z"
        );
        assert_eq!(chart.scale, ["4", "3", "2", "1", "0"]);
        assert_eq!(
            chart.description,
            "Lag, 00:59 UTC to 01:00 UTC; 1 to 4, 4 at the end"
        );
        assert!(!chart.is_empty());
    }

    #[test]
    fn a_chart_without_values_is_empty() {
        for values in [&[][..], &[None, None]] {
            let chart = Chart::new("Lag", Unit::Count, &series(values));
            assert!(chart.is_empty());
            assert_eq!(chart.lines[0].last, "–");
        }
    }

    #[test]
    fn many_values_become_fewer_points() {
        let values: Vec<_> = (0..361).map(|n| Some(f64::from(n))).collect();
        let sampled = downsample(&series(&values));
        assert_eq!(sampled.len(), 121);
        assert_eq!((sampled[0], sampled[120]), (Some(0.0), Some(359.0)));
    }

    proptest! {
        #[test]
        fn a_scale_is_round_and_reaches_the_top(max in 0.0..1e15f64, which in 0..5usize) {
            let units = [Unit::Bytes, Unit::BytesPerSecond, Unit::Count, Unit::PerSecond,
                Unit::Milliseconds];
            let unit = units[which];
            let chart = Chart::new("", unit, &series(&[Some(max)]));
            prop_assert!((2..=5).contains(&chart.scale.len()), "{:?}", chart.scale);
            let mut labels = chart.scale.clone();
            labels.dedup();
            prop_assert_eq!(&labels, &chart.scale);
            // The curve stays inside the image.
            let curve = &chart.lines[0].curve;
            prop_assert!(!curve.contains("M0 -"), "{}", curve);
        }
    }
}
