//! Damages valid input, for the property tests of parsers.

use fastrand::Rng;

/// The limits of lengths and counts, and the punctuation of SQL, JSON and PostgreSQL's arrays.
const BYTES: &[u8] = b"\0\x01\x7F\x80\xFE\xFF`'\"\\(){}[],:.- \n";
/// What random bytes would hardly ever spell.
const WORDS: [&str; 8] = [
    "null",
    "NULL",
    "1e999",
    "4294967296",
    "9223372036854775807",
    "18446744073709551615",
    r"\ud83d",
    "ä",
];

/// Returns `bytes` with one to three random edits. Most are small, so that the result often passes a parser's
/// first checks.
pub fn mutate(bytes: &[u8], random: &mut Rng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.choice([1, 1, 2, 3]).unwrap() {
        edit(&mut bytes, random);
    }
    bytes
}

fn edit(bytes: &mut Vec<u8>, random: &mut Rng) {
    let at = random.usize(..=bytes.len());
    let few = at..bytes.len().min(at + random.usize(1..5));
    let special = *random.choice(BYTES).unwrap();
    match (random.u8(..16), bytes.get_mut(at)) {
        (0..=3, Some(byte)) => *byte ^= 1 << random.u8(..8),
        (4 | 5, Some(byte)) => *byte = special,
        (6 | 7, Some(byte)) => *byte = random.u8(b'0'..=b'9'),
        (8, _) => drop(bytes.drain(few)),
        (9, _) => bytes[few].fill(0xFF),
        (10, _) => bytes.truncate(at),
        (11, _) => bytes[at..].fill_with(|| random.u8(..)),
        (12, _) => {
            let start = random.usize(..=bytes.len());
            let part = bytes[start..random.usize(start..=bytes.len())].to_vec();
            bytes.splice(at..at, part);
        }
        (13 | 14, _) => drop(bytes.splice(few, random.choice(WORDS).unwrap().bytes())),
        _ => bytes.insert(at, special),
    }
}
