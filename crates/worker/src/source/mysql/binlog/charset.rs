//! Turns stored bytes into text. A copy reads the stored bytes too, so both give the same text.

use std::collections::HashMap;
use std::sync::Arc;

use encoding_rs::Encoding;

use super::bytes::big_endian;

#[derive(Clone)]
pub(crate) enum Charset {
    Binary,
    /// The character of each byte, as the server converts it.
    Bytes(Arc<[char; 256]>),
    Encoding(&'static Encoding),
    Utf32,
}

/// The character sets of a server that the worker can read.
#[derive(Default)]
pub(crate) struct Charsets {
    /// The name of each collation's character set.
    pub(crate) collations: HashMap<u16, String>,
    /// The conversion tables of the single-byte character sets.
    pub(crate) tables: HashMap<String, Arc<[char; 256]>>,
}

impl Charsets {
    pub(crate) fn named(&self, name: &str) -> Option<Charset> {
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
            _ => return self.tables.get(name).cloned().map(Charset::Bytes),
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
            Self::Binary => hexadecimal("\\x", bytes),
            Self::Bytes(table) => bytes.iter().map(|byte| table[usize::from(*byte)]).collect(),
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

pub(crate) fn hexadecimal(prefix: &str, bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::with_capacity(prefix.len() + 2 * bytes.len());
    text.push_str(prefix);
    for byte in bytes {
        text.push(DIGITS[usize::from(byte >> 4)].into());
        text.push(DIGITS[usize::from(byte & 15)].into());
    }
    text
}
