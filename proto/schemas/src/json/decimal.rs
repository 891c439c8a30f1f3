//! Exact values of JSON numbers.

use std::cmp::Ordering;
use std::fmt;

/// `digits` × 10^`exponent`. Equal numbers have equal fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decimal {
    is_negative: bool,
    /// Without leading and trailing zeros, and so empty for zero.
    digits: String,
    exponent: i64,
}

/// Splits a JSON number into its sign, its digits without leading zeros, and their exponent.
pub(super) fn split(number: &str) -> (bool, String, i64) {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = whole.chars().chain(fraction.chars());
    let digits: String = digits.skip_while(|c| matches!(c, '-' | '0')).collect();
    let exponent = exponent.parse::<i64>().unwrap_or(0) - fraction.len() as i64;
    let is_negative = number.starts_with('-') && !digits.is_empty();
    (is_negative, digits, exponent)
}

impl Decimal {
    /// `number` has the syntax of JSON.
    pub fn new(number: &str) -> Decimal {
        let (is_negative, mut digits, exponent) = split(number);
        let zeros = digits.len() - digits.trim_end_matches('0').len();
        digits.truncate(digits.len() - zeros);
        if digits.is_empty() {
            return Decimal::default();
        }
        Decimal {
            is_negative,
            digits,
            exponent: exponent + zeros as i64,
        }
    }

    pub fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    /// -1, 0 or 1.
    pub fn signum(&self) -> i8 {
        if self.is_negative {
            -1
        } else {
            i8::from(!self.digits.is_empty())
        }
    }

    /// The number times 10^`scale`, if that is an integer in range.
    pub fn scaled(&self, scale: u32) -> Option<i128> {
        if self.digits.is_empty() {
            return Some(0);
        }
        let zeros = u32::try_from(self.exponent + i64::from(scale)).ok()?;
        let digits = self.digits.parse::<i128>().ok()? * i128::from(self.signum());
        digits.checked_mul(10_i128.checked_pow(zeros)?)
    }

    /// A divisor with more than 37 significant digits divides only zero and its own digits.
    pub fn is_multiple_of(&self, divisor: &Decimal) -> bool {
        if self.digits.is_empty() {
            return true;
        }
        let Ok(zeros) = usize::try_from(self.exponent - divisor.exponent) else {
            return false;
        };
        let modulus = divisor.digits.parse::<u128>().ok();
        let Some(modulus) = modulus.filter(|_| divisor.digits.len() <= 37) else {
            return self.digits == divisor.digits;
        };
        // The modulus has fewer than 128 factors 2 or 5, so further zeros change nothing.
        let zeros = std::iter::repeat_n(b'0', zeros.min(128));
        let digits = self.digits.bytes().chain(zeros);
        digits.fold(0, |rest, digit| {
            (rest * 10 + u128::from(digit - b'0')) % modulus
        }) == 0
    }

    /// The power of ten of the first digit.
    fn magnitude(&self) -> i64 {
        self.digits.len() as i64 + self.exponent - 1
    }

    /// Writes the digits with one before the point, as in `1.0E-7`.
    pub(super) fn scientific(&self) -> String {
        let sign = if self.is_negative { "-" } else { "" };
        let (first, rest) = self.digits.split_at_checked(1).unwrap_or(("0", ""));
        format!("{sign}{first}.{rest:0<1}E{}", self.magnitude())
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Decimal) -> Ordering {
        let size = (self.magnitude(), &self.digits).cmp(&(other.magnitude(), &other.digits));
        let value = if self.is_negative {
            size.reverse()
        } else {
            size
        };
        self.signum().cmp(&other.signum()).then(value)
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Decimal) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Writes a JSON number that is the same for equal values.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.exponent.abs() > 20 {
            return f.write_str(&self.scientific());
        }
        let sign = if self.is_negative { "-" } else { "" };
        let places = self.exponent.unsigned_abs() as usize;
        if self.is_integer() {
            return write!(f, "{sign}{:0<1}{}", self.digits, "0".repeat(places));
        }
        write!(f, "{sign}{}", with_point(&self.digits, places))
    }
}

/// Puts a decimal point before the last `places` digits, and adds the leading zeros for that.
pub fn with_point(digits: &str, places: usize) -> String {
    let mut text = format!("{digits:0>width$}", width = places + 1);
    if places > 0 {
        text.insert(text.len() - places, '.');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn decimals_behave_like_scaled_integers(
            (a, b) in (-300..300_i128, -30..30_i128),
            (x, y) in (0..5_u32, 0..5_u32),
        ) {
            let number = |digits, zeros: u32| Decimal::new(&format!("{digits}.0e{}", zeros as i32 - 3));
            let (left, right) = (number(a, x), number(b, y));
            let (a, b) = (a * 10_i128.pow(x), b * 10_i128.pow(y));
            prop_assert_eq!(left.cmp(&right), a.cmp(&b));
            prop_assert_eq!(left.scaled(3), Some(a));
            prop_assert_eq!(left.is_integer(), a % 1000 == 0);
            prop_assert!(b == 0 || left.is_multiple_of(&right) == (a % b == 0));
            prop_assert_eq!(Decimal::new(&left.to_string()), left);
        }
    }
}
