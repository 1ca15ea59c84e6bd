//! Compares the decoder with the broker's, on random frames that arrive in random pieces.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use rivven_broker_client::wire;
use rivven_protocol::{MAX_LIST_LEN, MAX_NAME_LEN, Request};
use rivven_test_support::seed::seed;
use rivven_test_support::wire::{publish, publish_batch};

use super::decode::{self, HEAD, Head, TAIL};
use crate::frames::{HEADER, LENGTH};

const CASES: u32 = 100_000;

/// What the rules are applied to.
#[derive(Debug, PartialEq)]
enum Reading {
    Publish(String, Option<u64>),
    Other(Vec<u8>),
}

/// Also returns where the request ends.
fn as_broker(frame: &[u8]) -> Result<(Reading, usize)> {
    let reading = match Request::from_wire(&frame[LENGTH..])?.0 {
        Request::Publish { topic, .. } | Request::PublishBatch { topic, .. } => {
            Reading::Publish(topic, None)
        }
        Request::IdempotentPublish {
            topic, producer_id, ..
        }
        | Request::IdempotentPublishBatch {
            topic, producer_id, ..
        }
        | Request::TransactionalPublish {
            topic, producer_id, ..
        } => Reading::Publish(topic, Some(producer_id)),
        other => Reading::Other(other.to_bytes()?),
    };
    let (_, rest) = postcard::take_from_bytes::<Request>(&frame[HEADER..])?;
    Ok((reading, frame.len() - rest.len()))
}

fn as_proxy(frame: &[u8], mut piece: impl FnMut() -> usize) -> Result<(Reading, usize)> {
    let up_to = |end: usize| &frame[..end.min(frame.len())];
    let mut publish = match decode::head(up_to(HEAD))? {
        Head::Publish(publish) => publish,
        Head::Other => {
            let decode::Decoded {
                request,
                length: end,
                ..
            } = decode::request(frame)?;
            return Ok((Reading::Other(request.to_bytes()?), end));
        }
        Head::Unknown => bail!("unknown"),
    };
    let (mut passed, mut arrived) = (0, 0);
    while !publish.is_at_tail() {
        assert!(arrived < frame.len(), "waits for more than {frame:?}");
        arrived += piece();
        passed += publish.scan(&up_to(arrived)[passed..], frame.len() - passed)?;
        assert!(passed < frame.len(), "passes all of {frame:?} unchecked");
    }
    let length = publish.tail(&mut up_to(passed + TAIL)[passed..].to_vec())?;
    let producer = publish.records.sequence.map(|it| it.producer);
    Ok((
        Reading::Publish(publish.records.topic, producer),
        passed + length,
    ))
}

fn below(random: &mut TestRng, end: usize) -> usize {
    random.next_u32() as usize % end
}

/// Small numbers make valid options and lengths, so many of these frames are requests.
fn frame(random: &mut TestRng) -> Vec<u8> {
    let mut frame = vec![0; HEADER];
    frame.push(below(random, 42).try_into().unwrap());
    for _ in 0..below(random, 40) {
        match below(random, 24) {
            0 => frame.push(random.next_u32().to_le_bytes()[0]),
            // Pads the next number, or makes it huge.
            1 => frame.extend(vec![
                [0x80, 0x81, 0xff][below(random, 3)];
                below(random, 11)
            ]),
            2 => frame.extend(postcard::to_allocvec(&"x".repeat(below(random, 300))).unwrap()),
            number => frame.push([0, 1, 0, 1, 2][number % 5]),
        }
    }
    if let Ok((_, end)) = as_broker(&frame) {
        frame.truncate(end + below(random, 2));
    }
    let place = LENGTH + below(random, frame.len() - LENGTH);
    match below(random, 8) {
        0 => frame.truncate(place),
        1 => frame[place] ^= 1 << below(random, 8),
        2 => {
            frame[place] |= 0x80;
            frame.insert(place + 1, 0);
        }
        _ => {}
    }
    frame
}

#[test]
fn proxy_and_broker_read_every_frame_alike() {
    let seed = seed(CASES).to_le_bytes().repeat(4);
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
    let mut valid = BTreeSet::new();
    for _ in 0..CASES {
        let frame = frame(&mut random);
        let reading = as_proxy(&frame, || 1 + below(&mut random, 12)).ok();
        assert_eq!(reading, as_broker(&frame).ok(), "{frame:?}");
        valid.extend(reading.map(|_| frame[HEADER] & 0x7f));
    }
    assert_eq!(valid.len(), 40);
}

#[test]
fn the_limits_of_names_and_lists_are_those_of_the_broker() {
    for excess in [0, 1] {
        let topics = vec!["x".repeat(MAX_NAME_LEN); MAX_LIST_LEN + excess];
        for request in [
            publish(&"x".repeat(MAX_NAME_LEN + excess), 0, ""),
            publish_batch("t", 0, vec![""; MAX_LIST_LEN + excess]),
            Request::DescribeTopicConfigs { topics },
        ] {
            let frame = wire::frame(&request, 0).unwrap();
            assert_eq!(as_proxy(&frame, || 999).is_ok(), excess == 0);
            assert_eq!(as_broker(&frame).is_ok(), excess == 0);
        }
    }
}

#[test]
fn a_request_that_is_made_plain_loses_only_its_producer() {
    let seed = seed(CASES).to_le_bytes().repeat(4);
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
    let read = |frame: &[u8]| {
        let (request, _, correlation) = Request::from_wire(&frame[LENGTH..]).ok()?;
        let request = serde_json::json!(request);
        let fields = request.as_object()?.values().next()?;
        let names = [
            "topic",
            "partition",
            "key",
            "value",
            "records",
            "leader_epoch",
        ];
        Some((correlation, names.map(|name| fields[name].clone())))
    };
    let mut kinds = BTreeSet::new();
    for _ in 0..CASES {
        let mut frame = frame(&mut random);
        if let Ok(Head::Publish(mut publish)) = decode::head(&frame)
            && let Some(before) = read(&frame)
        {
            kinds.insert(frame[HEADER] & 0x7f);
            let size = frame.len();
            let dropped = publish.make_head_plain(&mut frame, size).unwrap();
            let frame = &mut frame[dropped..];
            let passed = publish.scan(frame, frame.len()).unwrap();
            publish.tail(&mut frame[passed..]).unwrap();
            assert_eq!(read(frame), Some(before));
            assert!(matches!(
                as_broker(frame),
                Ok((Reading::Publish(_, None), _))
            ));
            assert_eq!(
                frame[..LENGTH],
                u32::try_from(frame.len() - LENGTH).unwrap().to_be_bytes()
            );
        }
    }
    assert_eq!(kinds.len(), 5);
}
