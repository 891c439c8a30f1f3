//! Formats counts, sizes and durations for people.

/// Any integer type or a reference to one, as passed by templates.
pub trait Number {
    /// The value, for formatting.
    fn number(&self) -> i64;
}

macro_rules! numbers {
    ($($kind:ty),*) => {$(
        impl Number for $kind {
            fn number(&self) -> i64 {
                *self as i64
            }
        }
    )*};
}

numbers!(i32, u32, u64, usize);

impl Number for i64 {
    fn number(&self) -> i64 {
        *self
    }
}

impl<N: Number> Number for &N {
    fn number(&self) -> i64 {
        (**self).number()
    }
}

/// `1,234,567`.
#[must_use]
pub fn count(number: impl Number) -> String {
    let number = number.number();
    let digits = number.unsigned_abs().to_string();
    let mut text = String::from(if number < 0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1 topic`, `2 topics`, `1,000 topics`.
#[must_use]
pub fn counted(number: impl Number, one: &str) -> String {
    let number = number.number();
    match number {
        1 => format!("1 {one}"),
        _ => format!("{} {one}s", count(number)),
    }
}

/// `512 B`, `1.5 MiB`, `120 GiB`.
#[must_use]
pub fn size(bytes: impl Number) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    let bytes = bytes.number();
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut amount = bytes as f64 / 1024.0;
    let mut unit = 0;
    // A value that would round to 1024 uses the next unit.
    while amount >= 1023.5 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    let decimals = usize::from(amount < 99.95);
    let text = format!("{amount:.decimals$}");
    let text = text.strip_suffix(".0").unwrap_or(&text);
    format!("{text} {}", UNITS[unit])
}

/// Formats a duration with its two largest units: `7 days`, `1 hour 30 minutes`, `250 ms`.
#[must_use]
pub fn duration(ms: impl Number) -> String {
    const UNITS: [(i64, &str); 4] = [
        (86_400_000, "day"),
        (3_600_000, "hour"),
        (60_000, "minute"),
        (1_000, "second"),
    ];
    let ms = ms.number();
    if ms < 1_000 {
        return format!("{ms} ms");
    }
    let largest = UNITS.iter().position(|(unit, _)| ms >= *unit);
    let shown = UNITS.iter().skip(largest.unwrap_or(0)).take(2);
    let mut rest = ms;
    let parts = shown.filter_map(|(unit, name)| {
        let number = rest / unit;
        rest %= unit;
        (number > 0).then(|| counted(number, name))
    });
    parts.collect::<Vec<_>>().join(" ")
}
