//! Counts the records of an answer while it streams through, in chunks that can end anywhere.

use crate::frames::HEADER;
use crate::metrics::Amount;
use crate::upstream::MESSAGES;

/// The numbers of an encoded page, in their order. The bytes that follow a length are skipped.
#[derive(Clone, Copy)]
enum Field {
    Kind,
    Count,
    Offset,
    Partition,
    HasKey,
    KeyLength,
    ValueLength,
    Time,
    HeaderCount,
    /// The length of one of so many remaining names and values.
    HeaderLength(u64),
}

pub(super) struct Tally {
    pub(super) amount: Amount,
    field: Field,
    /// The bytes before the field.
    skip: u64,
    /// What has arrived of the field, and its number of bits.
    number: u64,
    bits: u32,
}

impl Tally {
    pub(super) fn new() -> Self {
        Self {
            amount: Amount::default(),
            field: Field::Kind,
            skip: HEADER as u64,
            number: 0,
            bits: 0,
        }
    }

    /// The first call gets the start of a frame, and each later one continues there.
    pub(super) fn scan(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = usize::try_from(self.skip).map_or(bytes.len(), |it| it.min(bytes.len()));
            self.skip -= skipped as u64;
            let [byte, rest @ ..] = &bytes[skipped..] else {
                return;
            };
            bytes = rest;
            self.number |= u64::from(byte & 0x7f).unbounded_shl(self.bits);
            self.bits += 7;
            if *byte < 0x80 {
                (self.field, self.skip) = self.complete(self.number);
                (self.number, self.bits) = (0, 0);
            }
        }
    }

    /// Returns the next field, and the bytes before it.
    fn complete(&mut self, number: u64) -> (Field, u64) {
        match self.field {
            Field::Count => self.amount.records = number,
            Field::KeyLength | Field::ValueLength => {
                self.amount.bytes = self.amount.bytes.saturating_add(number);
            }
            _ => {}
        }
        match (self.field, number) {
            (Field::Kind, _) if number == u64::from(MESSAGES) => (Field::Count, 0),
            (Field::Kind, _) => (Field::Kind, u64::MAX),
            (Field::Count, _) | (Field::HeaderCount, 0) => (Field::Offset, 0),
            (Field::Offset, _) => (Field::Partition, 0),
            (Field::Partition, _) => (Field::HasKey, 0),
            (Field::HasKey, 0) => (Field::ValueLength, 0),
            (Field::HasKey, _) => (Field::KeyLength, 0),
            (Field::KeyLength, length) => (Field::ValueLength, length),
            (Field::ValueLength, length) => (Field::Time, length),
            (Field::Time, _) => (Field::HeaderCount, 0),
            (Field::HeaderCount, count) => (Field::HeaderLength(count.saturating_mul(2)), 0),
            (Field::HeaderLength(1), length) => (Field::Offset, length),
            (Field::HeaderLength(left), length) => (Field::HeaderLength(left - 1), length),
        }
    }
}

#[cfg(test)]
mod tests {
    use rivven_protocol::{MessageData, Response};

    use super::*;
    use crate::frames::{encode, error};

    #[test]
    fn keys_and_values_are_counted_wherever_chunks_end() {
        let mut keyed = MessageData::new(u64::MAX, vec![0xff; 300], -1);
        keyed.key = Some(vec![0x80; 130].into());
        keyed.headers = vec![("a".into(), vec![0xff; 200]), (String::new(), Vec::new())];
        let messages = vec![keyed.clone(), MessageData::new(0, "", 1 << 40), keyed];
        for (answer, records, bytes) in [
            (Response::Messages { messages }, 3, 860),
            (error("\x04\x01"), 0, 0),
        ] {
            let frame = encode(&answer, u32::MAX).unwrap();
            for size in 1..=frame.len() {
                let mut tally = Tally::new();
                frame.chunks(size).for_each(|chunk| tally.scan(chunk));
                assert_eq!(tally.amount, Amount { records, bytes });
            }
        }
    }
}
