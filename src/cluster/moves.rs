//! The annotation that lists replica moves. It is written before they start.
//!
//! `{"orders/3":"4->1 of 3"}` moves one of the partition's three replicas from broker 4 to 1.

use std::collections::BTreeMap;

use rivven_fsm::cluster::Move;

/// Formats the annotation.
pub fn text(moves: &[Move]) -> String {
    let entry = |m: &Move| {
        (
            format!("{}/{}", m.topic, m.partition),
            format!("{}->{} of {}", m.from, m.to, m.copies),
        )
    };
    serde_json::json!(moves.iter().map(entry).collect::<BTreeMap<_, _>>()).to_string()
}

/// Parses the annotation. Ignores malformed entries, because the operator did not write them.
pub fn parse(text: &str) -> Vec<Move> {
    let entries: BTreeMap<String, String> = serde_json::from_str(text).unwrap_or_default();
    entries
        .iter()
        .filter_map(|(partition, value)| entry(partition, value))
        .collect()
}

fn entry(partition: &str, value: &str) -> Option<Move> {
    let (topic, partition) = partition.rsplit_once('/')?;
    let (brokers, copies) = value.split_once(" of ")?;
    let (from, to) = brokers.split_once("->")?;
    let number = |text: &str| text.parse().ok();
    Some(Move {
        topic: topic.into(),
        partition: number(partition)?,
        from: number(from)?,
        to: number(to)?,
        copies: number(copies)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_annotation_round_trips() {
        let moves: Vec<Move> = [("a/b", 3, 4, 1), ("orders", 0, 12, 0)]
            .map(|(topic, partition, from, to)| Move {
                topic: topic.into(),
                partition,
                from,
                to,
                copies: 3,
            })
            .into();
        assert_eq!(parse(&text(&moves)), moves);
        assert_eq!(text(&moves[1..]), r#"{"orders/0":"12->0 of 3"}"#);
    }

    #[test]
    fn malformed_moves_are_ignored() {
        for wrong in [
            "",
            "[]",
            "{",
            r#"{"a":"1->2 of 3"}"#,
            r#"{"a/1":"1->2"}"#,
            r#"{"a/1":"-1->2 of 3"}"#,
            r#"{"a/1":3}"#,
        ] {
            assert_eq!(parse(wrong), [], "{wrong}");
        }
        let half = r#"{"a/1":"1->2 of 3","b/x":"1->2 of 3"}"#;
        assert_eq!(parse(half).len(), 1);
    }
}
