//! Archives that no broker was needed for.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use chrono::{DateTime, TimeDelta, Utc};
use rivven_backup::archive::Archive;
use rivven_backup::format::Record;
use rivven_backup::format::avro::Writer;
use rivven_backup::format::point::{File, Groups, Partition, Point, Topic, sha256};

/// A record with all there is, different for each offset.
pub fn record(offset: u64) -> Record {
    let key = [
        None,
        Some(Bytes::new()),
        Some(format!("key {offset}").into()),
    ][(offset % 3) as usize]
        .clone();
    let headers = (0..offset % 4).map(|number| {
        (
            format!("name {}", number / 2),
            vec![number as u8; number as usize].into(),
        )
    });
    let value = if offset.is_multiple_of(11) {
        Bytes::new()
    } else {
        format!("{offset} {}", "ä".repeat((offset % 200) as usize)).into()
    };
    Record {
        offset,
        timestamp: 1_700_000_000_000 + offset as i64 * 3,
        key,
        value,
        headers: headers.collect(),
    }
}

/// A record that cannot be compressed, and so fills files.
pub fn noise(offset: u64) -> Record {
    let mut seed = offset + 1;
    let next = |()| {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (seed >> 56) as u8
    };
    let value: Vec<u8> = std::iter::repeat_n((), 20_000).map(next).collect();
    Record {
        value: value.into(),
        ..record(offset)
    }
}

/// The records of these offsets.
pub fn records(offsets: impl IntoIterator<Item = u64>) -> Vec<Record> {
    offsets.into_iter().map(record).collect()
}

/// The records of each partition, by topic.
pub type Topics<'a> = [(&'a str, Vec<Vec<Record>>)];

/// The topic `orders` with one partition.
pub fn orders(records: impl IntoIterator<Item = Record>) -> [(&'static str, Vec<Vec<Record>>); 1] {
    [("orders", vec![records.into_iter().collect()])]
}

/// The offsets of groups, each as group, topic, partition and offset.
pub fn groups(offsets: &[(&str, &str, u32, u64)]) -> Groups {
    let mut groups = Groups::new();
    for &(group, topic, partition, offset) in offsets {
        let topics = groups.entry(group.into()).or_default();
        topics
            .entry(topic.into())
            .or_default()
            .insert(partition, offset);
    }
    groups
}

/// Adds a restore point of this age, with files of 100 records. Returns its name.
pub async fn add(archive: &Archive, topics: &Topics<'_>, age: TimeDelta) -> String {
    add_with_groups(archive, topics, Groups::new(), 100, Utc::now() - age).await
}

/// Adds a restore point, with files of at most `in_file` records. Returns its name.
pub async fn add_with_groups(
    archive: &Archive,
    topics: &Topics<'_>,
    groups: Groups,
    in_file: usize,
    time: DateTime<Utc>,
) -> String {
    let mut point = Point {
        time,
        topics: BTreeMap::new(),
        groups,
    };
    for (name, partitions) in topics {
        let mut topic = Topic {
            config: BTreeMap::new(),
            partitions: Vec::new(),
        };
        for (number, records) in (0..).zip(partitions) {
            let start = records.first().map_or(0, |first| first.offset);
            let mut partition = Partition {
                start,
                end: start,
                records: records.len() as u64,
                ..Partition::default()
            };
            for part in records.chunks(in_file) {
                let mut writer = Writer::new(&[], 1);
                for record in part {
                    writer.add(record).unwrap();
                }
                let content = writer.finish().unwrap();
                let last = part.last().unwrap();
                let file = File {
                    from: partition.end,
                    next: last.offset + 1,
                    records: part.len() as u64,
                    timestamp: last.timestamp,
                    sha256: sha256(&content),
                };
                partition.end = file.next;
                partition.bytes += content.len() as u64;
                archive
                    .save((name, number), 0, &file, content)
                    .await
                    .unwrap();
                partition.files.push(file);
            }
            topic.partitions.push(partition);
        }
        point.topics.insert((*name).to_owned(), topic);
    }
    archive.add_point(&mut point).await.unwrap();
    point.name()
}

/// The files below a folder that end so.
pub fn files(folder: &Path, end: &str) -> Vec<PathBuf> {
    let Ok(list) = fs::read_dir(folder) else {
        return Vec::new();
    };
    let mut found: Vec<_> = list
        .map(|entry| entry.unwrap().path())
        .flat_map(|path| {
            if path.is_dir() {
                files(&path, end)
            } else {
                vec![path]
            }
        })
        .filter(|path| path.to_str().unwrap().ends_with(end))
        .collect();
    found.sort();
    found
}
