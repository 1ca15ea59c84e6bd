//! Turns stored bytes into text. A copy reads the stored bytes too, so both give the same text.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use encoding_rs::Encoding;

use super::bytes::big_endian;

/// The byte sequences of one length that a character set allows: the possible values of each byte.
type Form = &'static [&'static [RangeInclusive<u8>]];

const EUC: &[RangeInclusive<u8>] = &[0xA1..=0xFE];
const SHIFT_JIS: &[Form] = &[
    &[&[0xA1..=0xDF]],
    &[&[0x81..=0x9F, 0xE0..=0xFC], &[0x40..=0x7E, 0x80..=0xFC]],
];
const EUC_JP: &[Form] = &[
    &[&[0x8E..=0x8E], &[0xA1..=0xDF]],
    &[EUC, EUC],
    &[&[0x8F..=0x8F], EUC, EUC],
];
/// The multi-byte character sets that servers convert differently from browsers, with their forms besides ASCII.
const MULTI_BYTE: [(&str, &[Form]); 8] = [
    ("big5", &[&[&[0xA1..=0xF9], &[0x40..=0x7E, 0xA1..=0xFE]]]),
    ("cp932", SHIFT_JIS),
    ("eucjpms", EUC_JP),
    (
        "euckr",
        &[&[&[0x81..=0xFE], &[0x41..=0x5A, 0x61..=0x7A, 0x81..=0xFE]]],
    ),
    ("gb2312", &[&[&[0xA1..=0xF7], EUC]]),
    ("gbk", &[&[&[0x81..=0xFE], &[0x40..=0x7E, 0x80..=0xFE]]]),
    ("sjis", SHIFT_JIS),
    ("ujis", EUC_JP),
];
const MAX_CODE_BYTES: usize = 3;

/// For each multi-byte character set whose table the server must supply, the codes of its characters besides
/// ASCII. A code is the bytes of a character as a big-endian number.
pub(crate) fn multi_byte_codes() -> impl Iterator<Item = (&'static str, Vec<u64>)> {
    let codes_of = |form: &Form| {
        let mut codes = vec![0];
        for ranges in *form {
            let bytes = || ranges.iter().cloned().flatten().map(u64::from);
            let longer = |code: u64| bytes().map(move |byte| code << 8 | byte);
            codes = codes.into_iter().flat_map(longer).collect();
        }
        codes
    };
    MULTI_BYTE
        .into_iter()
        .map(move |(name, forms)| (name, forms.iter().flat_map(codes_of).collect()))
}

#[derive(Clone)]
pub(crate) enum Charset {
    Binary,
    /// The character of each byte, as the server converts it.
    Bytes(Arc<[char; 256]>),
    /// The character of each code besides ASCII, as the server converts it.
    Codes(Arc<HashMap<u64, char>>),
    Encoding(&'static Encoding),
    Utf32,
}

/// The character sets of a server that the worker can read.
#[derive(Default)]
pub(crate) struct Charsets {
    /// The name of each collation's character set.
    pub(crate) collations: HashMap<u16, String>,
    /// The character sets whose conversion tables come from the server.
    pub(crate) tables: HashMap<String, Charset>,
}

impl Charsets {
    pub(crate) fn named(&self, name: &str) -> Option<Charset> {
        if let Some(charset) = self.tables.get(name) {
            return Some(charset.clone());
        }
        Some(Charset::Encoding(match name {
            "binary" => return Some(Charset::Binary),
            "utf32" => return Some(Charset::Utf32),
            "ascii" | "utf8" | "utf8mb3" | "utf8mb4" => encoding_rs::UTF_8,
            "latin1" => encoding_rs::WINDOWS_1252,
            "ucs2" | "utf16" => encoding_rs::UTF_16BE,
            "utf16le" => encoding_rs::UTF_16LE,
            "gb2312" | "gbk" | "gb18030" => encoding_rs::GB18030,
            "big5" => encoding_rs::BIG5,
            "cp932" | "sjis" => encoding_rs::SHIFT_JIS,
            "eucjpms" | "ujis" => encoding_rs::EUC_JP,
            "euckr" => encoding_rs::EUC_KR,
            _ => return None,
        }))
    }

    pub(crate) fn of_collation(&self, id: u16) -> Option<Charset> {
        self.named(self.collations.get(&id)?)
    }
}

impl Charset {
    /// Decodes text. Invalid sequences that servers can store, such as a lone surrogate, become U+FFFD.
    pub(crate) fn decode(&self, bytes: &[u8]) -> String {
        match self {
            Self::Binary => binary(bytes),
            Self::Bytes(table) => bytes.iter().map(|byte| table[usize::from(*byte)]).collect(),
            Self::Codes(table) => decode_codes(table, bytes),
            Self::Encoding(encoding) => encoding.decode_without_bom_handling(bytes).0.into_owned(),
            Self::Utf32 => bytes
                .chunks(4)
                .map(|code| {
                    u32::try_from(big_endian(code))
                        .ok()
                        .and_then(char::from_u32)
                })
                .map(|character| character.unwrap_or(char::REPLACEMENT_CHARACTER))
                .collect(),
        }
    }
}

fn decode_codes(table: &HashMap<u64, char>, mut bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    while let Some(&first) = bytes.first() {
        let of_length = |length| Some((*table.get(&big_endian(bytes.get(..length)?))?, length));
        let (character, length) = if first.is_ascii() {
            (first.into(), 1)
        } else {
            let found = (1..=MAX_CODE_BYTES).find_map(of_length);
            found.unwrap_or((char::REPLACEMENT_CHARACTER, 1))
        };
        text.push(character);
        bytes = &bytes[length..];
    }
    text
}

/// Returns `\x` and the bytes in hexadecimal. A value can be very large, so its digits are not copied.
fn binary(bytes: &[u8]) -> String {
    let mut text = br"\x".to_vec();
    text.resize(2 + 2 * bytes.len(), 0);
    // Neither call can fail: the length fits, and the digits are ASCII.
    let _ = hex::encode_to_slice(bytes, &mut text[2..]);
    String::from_utf8(text).unwrap_or_default()
}
