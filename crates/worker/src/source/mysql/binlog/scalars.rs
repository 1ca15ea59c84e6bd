//! Converts decimals and times to text. They are stored alike in columns and in JSON.

use std::fmt::Write;

use anyhow::{Context, Result, ensure};
use chrono::DateTime;

use super::bytes::{Reader, big_endian};

/// How many bytes a decimal needs for up to nine digits.
const GROUP_BYTES: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

/// When a time is written with its six decimals.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fraction {
    Always,
    UnlessZero,
}

pub(super) fn decimal_bytes(precision: u8, scale: u8) -> usize {
    let bytes = |digits: u8| usize::from(digits / 9) * 4 + GROUP_BYTES[usize::from(digits % 9)];
    bytes(precision.saturating_sub(scale)) + bytes(scale)
}

/// Decodes a decimal, which is stored in groups of nine digits, with all bits inverted if negative.
pub(super) fn decimal(precision: u8, scale: u8, bytes: &[u8]) -> Result<String> {
    let mut bytes = bytes.to_vec();
    let first = bytes.first_mut().context("a decimal is empty")?;
    let is_negative = *first & 0x80 == 0;
    *first ^= 0x80;
    if is_negative {
        for byte in &mut bytes {
            *byte = !*byte;
        }
    }
    let whole = usize::from(precision.saturating_sub(scale));
    let scale = usize::from(scale);
    let full = std::iter::repeat_n(9, whole / 9 + scale / 9);
    let mut reader = Reader(&bytes);
    let mut digits = String::new();
    for count in [whole % 9].into_iter().chain(full).chain([scale % 9]) {
        if count > 0 {
            write!(
                digits,
                "{:0count$}",
                big_endian(reader.take(GROUP_BYTES[count])?)
            )?;
        }
    }
    ensure!(digits.len() == whole + scale, "a decimal is invalid");
    let (whole, fraction) = digits.split_at(whole);
    let whole = whole.trim_start_matches('0');
    Ok([
        if is_negative { "-" } else { "" },
        if whole.is_empty() { "0" } else { whole },
        if fraction.is_empty() { "" } else { "." },
        fraction,
    ]
    .concat())
}

/// The factor from a fraction of this many bytes to microseconds.
fn to_microseconds(bytes: usize) -> Result<u32> {
    let factor = [0, 10_000, 100, 1].get(bytes).copied();
    factor.context("a time has too many decimals")
}

/// Converts to the form that the server also uses in JSON: a sign, the fields, and 24 bits of
/// microseconds. The stored number is that plus half of its range, with a shorter fraction.
pub(super) fn packed(bytes: &[u8], whole_bytes: usize) -> Result<i64> {
    let fraction_bytes = bytes
        .len()
        .checked_sub(whole_bytes)
        .context("a time is too short")?;
    let factor = u64::from(to_microseconds(fraction_bytes)?);
    let stored = big_endian(bytes);
    let zero = 1 << (8 * bytes.len() - 1);
    let size = stored.abs_diff(zero);
    let bits = 8 * fraction_bytes;
    let microseconds = ((size & ((1 << bits) - 1)) * factor) & 0xFF_FFFF;
    let packed = i64::try_from(size >> bits << 24 | microseconds)?;
    Ok(if stored < zero { -packed } else { packed })
}

/// Formats a number from [`packed`]. Above the microseconds, it has 6 bits of seconds, 6 of minutes and 10 of
/// hours.
pub(super) fn packed_time(packed: i64, fraction: Fraction) -> String {
    let size = packed.unsigned_abs();
    let time = [size >> 36 & 1023, size >> 30 & 63, size >> 24 & 63];
    let sign = if packed < 0 { "-" } else { "" };
    format!("{sign}{}", clock(time, size & 0xFF_FFFF, fraction))
}

/// Formats the date of a number from [`packed`]. Above 41 bits of time, it has 5 bits for the day, and then
/// `year * 13 + month`.
pub(super) fn packed_date(packed: i64) -> String {
    let day = packed.unsigned_abs() >> 41;
    date((day >> 5) / 13, (day >> 5) % 13, day & 31)
}

pub(super) fn packed_date_time(packed: i64, fraction: Fraction) -> String {
    let time = packed_time(packed & ((1 << 41) - 1), fraction);
    format!("{} {time}", packed_date(packed))
}

pub(super) fn timestamp(bytes: &[u8]) -> Result<String> {
    let mut reader = Reader(bytes);
    let seconds = u32::from_be_bytes(reader.array()?);
    let microseconds = big_endian(reader.0) * u64::from(to_microseconds(reader.0.len())?);
    if seconds == 0 && microseconds == 0 {
        return Ok("0000-00-00 00:00:00".to_owned());
    }
    let day = DateTime::from_timestamp(seconds.into(), 0).context("a timestamp is invalid")?;
    let time = [seconds / 3600 % 24, seconds / 60 % 60, seconds % 60].map(u64::from);
    Ok(format!(
        "{} {}",
        day.date_naive(),
        clock(time, microseconds, Fraction::UnlessZero)
    ))
}

pub(crate) fn date(year: u64, month: u64, day: u64) -> String {
    format!("{year:04}-{month:02}-{day:02}")
}

/// Formats a time as `HH:MM:SS`, perhaps with decimals.
pub(crate) fn clock(
    [hours, minutes, seconds]: [u64; 3],
    microseconds: u64,
    fraction: Fraction,
) -> String {
    if microseconds == 0 && fraction == Fraction::UnlessZero {
        format!("{hours:02}:{minutes:02}:{seconds:02}")
    } else {
        format!("{hours:02}:{minutes:02}:{seconds:02}.{microseconds:06}")
    }
}
