//! Renders the ACLs of all topics of a cluster, in the format of the broker's documentation.
//!
//! The file has one rule per line, sorted, so it is deterministic and searchable by topic.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::api::topic::{AclOperation, TopicAcl};

/// The capacity of a ConfigMap (1 MiB), minus [`TOO_MANY`].
const LIMIT: usize = 1_048_576 - TOO_MANY.len();
/// The first line of a truncated file.
pub(crate) const TOO_MANY: &str = "# Not all: the rules of all topics need more than the 1 MiB that a ConfigMap holds. Topics that need most of it are left out.\n";
/// The text before the topic name in a line. Topic names need no JSON escaping.
const PREFIX: &str = "- {\"resource\":\"topic:";

/// Rules, a line each, by the namespace that they come from.
pub type Rules = BTreeMap<String, BTreeSet<String>>;

/// One line. The resource comes first, so that the lines of a topic are found by prefix.
#[derive(Serialize)]
struct Entry<'a> {
    resource: String,
    principal: &'a str,
    actions: Vec<&'static str>,
    allow: bool,
}

/// Returns the rules of one topic, one per line.
pub fn entries(topic: &str, acls: &[TopicAcl]) -> BTreeSet<String> {
    let entry = |acl: &TopicAcl| {
        let actions = acl
            .operations
            .iter()
            .map(|operation| action(*operation))
            .collect();
        let entry = Entry {
            resource: format!("topic:{topic}"),
            principal: &acl.principal,
            actions,
            allow: true,
        };
        // JSON is YAML, and no value needs quoting of its own.
        format!("- {}\n", serde_json::to_string(&entry).unwrap_or_default())
    };
    acls.iter().map(entry).collect()
}

/// Renders the file. The rest of its ConfigMap takes `others` bytes.
pub fn file(rules: &Rules, others: usize) -> String {
    let whole = text(rules.values().flatten().map(String::as_str).collect());
    if whole.len() + others <= LIMIT {
        return whole;
    }
    let room = LIMIT.saturating_sub(others + "acls:\n".len());
    format!("{TOO_MANY}{}", text(fitting(rules, room)))
}

fn text(lines: BTreeSet<&str>) -> String {
    if lines.is_empty() {
        return "acls: []\n".to_owned();
    }
    format!("acls:\n{}", lines.into_iter().collect::<String>())
}

/// Returns the lines of the topics that fit.
fn fitting(rules: &Rules, limit: usize) -> BTreeSet<&str> {
    let namespaces = rules.values().map(|lines| {
        let mut topics: BTreeMap<&str, (usize, Vec<&str>)> = BTreeMap::new();
        for line in lines {
            let (size, lines) = topics.entry(topic(line).unwrap_or_default()).or_default();
            *size += line.len();
            lines.push(line);
        }
        topics.into_values().collect()
    });
    let (kept, _) = drop_largest(namespaces, limit);
    kept.into_iter().flatten().collect()
}

/// Drops the largest entry of the largest namespace until the sizes fit, and returns the kept and the
/// dropped entries. So one team's rules cannot displace those of another, or block their revocation.
pub(crate) fn drop_largest<T>(
    namespaces: impl Iterator<Item = Vec<(usize, T)>>,
    limit: usize,
) -> (Vec<T>, Vec<T>) {
    let measure = |mut entries: Vec<(usize, T)>| {
        entries.sort_by_key(|(size, _)| *size);
        (entries.iter().map(|(size, _)| size).sum(), entries)
    };
    let mut namespaces: Vec<(usize, _)> = namespaces.map(measure).collect();
    let mut dropped = Vec::new();
    while namespaces.iter().map(|(size, _)| size).sum::<usize>() > limit
        && let Some((total, entries)) = namespaces.iter_mut().max_by_key(|(size, _)| *size)
        && let Some((size, entry)) = entries.pop()
    {
        *total -= size;
        dropped.push(entry);
    }
    let kept = namespaces.into_iter().flat_map(|(_, entries)| entries);
    (kept.map(|(_, entry)| entry).collect(), dropped)
}

fn topic(line: &str) -> Option<&str> {
    line.strip_prefix(PREFIX)?.split('"').next()
}

/// Returns the rules of one topic in a file.
pub fn entries_of(file: &str, name: &str) -> BTreeSet<String> {
    lines(file, |topic| topic == name)
}

/// Returns the rules in a file, except those of `topics`.
pub(crate) fn entries_except(file: &str, topics: &BTreeSet<String>) -> BTreeSet<String> {
    lines(file, |topic| !topics.contains(topic))
}

fn lines(file: &str, of: impl Fn(&str) -> bool) -> BTreeSet<String> {
    file.split_inclusive('\n')
        .filter(|line| topic(line).is_some_and(&of))
        .map(str::to_owned)
        .collect()
}

/// Maps a Kafka operation to the broker's action.
const fn action(operation: AclOperation) -> &'static str {
    match operation {
        AclOperation::Read => "consume",
        AclOperation::Write => "produce",
        AclOperation::Create => "create",
        AclOperation::Delete => "delete",
        AclOperation::Alter => "alter",
        AclOperation::Describe => "describe",
        AclOperation::All => "*",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn acl(principal: &str, operations: &[AclOperation]) -> TopicAcl {
        TopicAcl {
            principal: principal.to_owned(),
            operations: operations.to_vec(),
        }
    }

    fn of_one(lines: &BTreeSet<String>) -> Rules {
        Rules::from([("team".to_owned(), lines.clone())])
    }

    #[test]
    fn each_topic_finds_its_own_rules_in_the_file_of_all() {
        let (reads, all) = (
            acl("user:a \"#'", &[AclOperation::Read, AclOperation::Describe]),
            acl("*", &[AclOperation::All]),
        );
        let mut lines = entries("orders", &[reads.clone(), all.clone()]);
        lines.extend(entries("orders.eu", std::slice::from_ref(&all)));
        let text = file(&of_one(&lines), 0);
        let read: Value = serde_saphyr::from_str(&text).unwrap();
        let rule = |topic, principal, actions: Value| json!({ "resource": topic, "principal": principal, "actions": actions, "allow": true });
        assert_eq!(
            read["acls"],
            json!([
                rule("topic:orders", "*", json!(["*"])),
                rule(
                    "topic:orders",
                    "user:a \"#'",
                    json!(["consume", "describe"])
                ),
                rule("topic:orders.eu", "*", json!(["*"])),
            ])
        );
        assert_eq!(
            entries_of(&text, "orders"),
            entries("orders", &[all.clone(), reads]),
            "in whatever order"
        );
        assert_eq!(
            entries_of(&text, "orders.eu"),
            entries("orders.eu", std::slice::from_ref(&all))
        );
        assert_eq!(
            entries_except(&text, &BTreeSet::from(["orders".to_owned()])),
            entries("orders.eu", &[all])
        );
        assert_eq!(
            serde_saphyr::from_str::<Value>(&file(&Rules::new(), 0)).unwrap(),
            json!({ "acls": [] })
        );
    }

    #[test]
    fn acl_overflow_drops_whole_topics_of_the_largest_namespace() {
        let rules = |topic: &str, number: usize| -> BTreeSet<String> {
            let acls: Vec<_> = (0..number)
                .map(|n| acl(&format!("user:{n}"), &[AclOperation::Write]))
                .collect();
            entries(topic, &acls)
        };
        let (small, large, quiet) = (
            rules("small", 10),
            rules("large", 20_000),
            rules("quiet", 200),
        );
        let greedy: BTreeSet<String> = small.union(&large).cloned().collect();
        let all = Rules::from([
            ("a-team".to_owned(), quiet.clone()),
            ("greedy".to_owned(), greedy.clone()),
            ("home".to_owned(), rules("orders", 100)),
        ]);
        let text = file(&all, 0);
        assert!(text.starts_with(TOO_MANY));
        assert!(serde_saphyr::from_str::<Value>(&text).is_ok());
        assert_eq!(entries_of(&text, "large"), BTreeSet::new());
        for (topic, whole) in [
            ("small", small),
            ("quiet", quiet),
            ("orders", rules("orders", 100)),
        ] {
            assert_eq!(entries_of(&text, topic), whole);
        }
        // Many topics of one namespace, each smaller than the others'.
        let many: BTreeSet<String> = (0..20_000)
            .flat_map(|n| rules(&format!("t{n}"), 1))
            .collect();
        let all = Rules::from([
            ("greedy".to_owned(), many),
            ("home".to_owned(), rules("orders", 100)),
        ]);
        let text = file(&all, 0);
        assert_eq!(entries_of(&text, "orders"), rules("orders", 100));
        assert!(
            (LIMIT - 200..=LIMIT + TOO_MANY.len()).contains(&text.len()),
            "{}",
            text.len()
        );
        // The rest of the ConfigMap counts against the limit.
        assert!(file(&of_one(&greedy), LIMIT).len() < 200);
    }
}
