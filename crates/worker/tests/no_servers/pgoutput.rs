//! Feeds damaged and random messages to the decoder of PostgreSQL's changes.

#[expect(dead_code, reason = "only the decoder is used")]
#[path = "../../src/source/change.rs"]
mod change;
#[path = "../../src/source/postgres"]
mod postgres {
    #[expect(dead_code, reason = "only the decoder is used")]
    pub(super) mod pgoutput;
}

use rivven_test_support::mutation::mutate;

use self::postgres::pgoutput::{Message, decode, decode_head};

fn samples() -> Vec<Vec<u8>> {
    let row: &[u8] = b"\0\x03t\0\0\0\x02\xc3\xa9nu";
    let column: &[u8] = b"\x01id\0\0\0\0\x17\xff\xff\xff\xff";
    let messages: [&[&[u8]]; 8] = [
        &[b"B", &[0; 20]],
        &[b"C", &[0; 17]],
        &[b"R\0\0\0\x01public\0t\0d\0\x02", column, column],
        &[b"I\0\0\0\x01N", row],
        &[b"U\0\0\0\x01O", row, b"N", row],
        &[b"D\0\0\0\x01K", row],
        &[b"T\0\0\0\x02\0\0\0\0\x01\0\0\0\x02"],
        &[b"Y"],
    ];
    let framed = messages.map(|parts| [&b"w"[..], &[0; 24], &parts.concat()].concat());
    [&framed[..], &[b"k\0\0\0\0\0\0\0\x01".to_vec()]].concat()
}

#[test]
fn a_truncated_message_is_an_error() {
    for sample in samples() {
        assert!(decode(&sample).is_ok(), "{sample:?}");
        // An update without its second row is another valid update.
        let valid = (0..sample.len()).filter(|end| decode(&sample[..*end]).is_ok());
        assert_eq!(
            valid.count(),
            usize::from(sample.get(25) == Some(&b'U')),
            "{sample:?}"
        );
    }
}

#[test]
fn random_bytes_decode_to_an_error_or_a_message_of_bounded_size() {
    let cases = rivven_test_support::depth::size(50_000, 1_000_000, 5_000_000);
    let mut valid = 0;
    let seed = rivven_test_support::seed::seed(cases);
    let (mut random, samples) = (fastrand::Rng::with_seed(seed), samples());
    for _ in 0..cases {
        let bytes = mutate(random.choice(&samples).unwrap(), &mut random);
        // A count in a message must not decide how much memory is used.
        let items = match decode(&bytes) {
            Ok(Message::Changes(changes)) => changes.capacity(),
            Ok(Message::Relation(relation)) => relation.columns.capacity(),
            Ok(_) => 0,
            Err(_) => {
                let _ = decode_head(&bytes);
                continue;
            }
        };
        assert!(items <= bytes.len(), "{bytes:?}");
        valid += 1;
    }
    assert!(valid > cases / 10 && valid < cases, "{valid}");
}
