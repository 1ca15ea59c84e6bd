//! Retention by size, on logs that behave like those of the released broker, and its wait for backups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use rivven_fsm::retention::{
    AwaitedBackup, Backups, Dated, Expired, Kept, KeptTopics, Listed, Log, Progress, Risk, Rules,
    Schedule, Scope, Unread, Weighed,
};

const CASES: u32 = 2_000;
const MINUTE: i64 = 60_000;
/// The maximum number of pages that one retention check reads.
const PAGES: usize = 50;

/// A partition: the size at each offset, and whether it is a record or a hidden transaction marker.
#[derive(Default)]
struct Partition {
    records: Vec<(u64, bool)>,
    /// The first offset of each segment.
    segments: Vec<u64>,
    first: u64,
    /// How many bytes were returned.
    returned: u64,
    reads: u32,
}

fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

impl Partition {
    fn next(&self) -> u64 {
        self.records.len() as u64
    }

    fn publish(&mut self, bytes: u64, is_record: bool, rolls: bool) {
        if rolls || self.segments.is_empty() {
            self.segments.push(self.next());
        }
        self.records.push((bytes, is_record));
    }

    /// A response ends with its segment, or after 4 KiB for each requested record.
    fn page(&mut self, unread: &Unread) -> Vec<Weighed> {
        let from = unread.from.max(self.first);
        let end = self
            .segments
            .iter()
            .copied()
            .find(|start| *start > from)
            .unwrap_or_else(|| self.next());
        let (mut page, mut bytes) = (Vec::new(), 0);
        for offset in from..end.min(from + u64::from(unread.records)) {
            if bytes >= u64::from(unread.records) * 4096 {
                break;
            }
            let (size, is_record) = self.records[index(offset)];
            bytes += size;
            page.extend(is_record.then_some(Weighed {
                offset,
                bytes: size,
            }));
        }
        self.returned += bytes;
        self.reads += 1;
        page
    }

    /// The size on disk of the records from an offset on.
    fn bytes_from(&self, offset: u64) -> u64 {
        self.records
            .iter()
            .skip(index(offset))
            .map(|(bytes, _)| bytes)
            .sum()
    }
}

/// Only the topic `orders` has a limit.
pub fn rules(orders: Kept) -> Rules {
    Rules {
        scope: Scope::Managed,
        default: Kept::ALL,
        named: BTreeMap::from([("orders".to_owned(), orders)]),
        released: KeptTopics::default(),
        all_read: true,
    }
}

fn listed() -> Vec<Listed> {
    vec![Listed {
        name: "orders".to_owned(),
        shown: Some((1, Arc::default())),
    }]
}

/// Runs one check. Returns whether nothing is left to read.
fn look(
    schedule: &mut Schedule,
    partition: &mut Partition,
    limit: u64,
    starts: u32,
    now: i64,
) -> bool {
    let orders = Kept {
        bytes: limit.cast_signed(),
        ..Kept::ALL
    };
    let rules = rules(orders);
    if !schedule.is_due(&starts.to_string(), &rules, now) {
        return true;
    }
    schedule.begin(&rules, listed(), now, now);
    assert_eq!(schedule.to_weigh(Duration::ZERO).len(), 1);
    schedule.see(BTreeMap::from([(
        "orders".to_owned(),
        vec![Log {
            first: partition.first,
            next: partition.next(),
        }],
    )]));
    let mut pages = 0;
    while pages < PAGES
        && let Some(unread) = schedule.unread()
    {
        let page = partition.page(&unread);
        schedule.weigh(unread, &page);
        pages += 1;
    }
    while let Some(expired) = schedule.answered() {
        let [(0, until)] = expired.offsets[..] else {
            panic!("{expired:?}")
        };
        let kept = partition.bytes_from(until);
        assert!(
            kept >= limit,
            "{kept} bytes are left of {limit} that are to be kept"
        );
        assert!(
            partition.first < until && until < partition.next(),
            "{until}"
        );
        partition.first = until;
    }
    schedule.over(Duration::ZERO);
    pages < PAGES
}

#[derive(Clone, Debug)]
enum Event {
    /// Records of roughly this size, and whether they begin a new segment.
    Published {
        count: u64,
        bytes: u64,
        rolls: bool,
    },
    /// The marker that ends a transaction.
    Marked,
    Passed {
        minutes: i64,
    },
    BrokerRestarted,
    OperatorRestarted,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => (1_u64..400, 40_u64..60_000, any::<bool>())
            .prop_map(|(count, bytes, rolls)| Event::Published { count, bytes: bytes.min(4_000_000 / count), rolls }),
        1 => Just(Event::Marked),
        6 => (1_i64..100).prop_map(|minutes| Event::Passed { minutes }),
        1 => Just(Event::BrokerRestarted),
        1 => Just(Event::OperatorRestarted),
    ]
}

#[test]
fn size_retention_keeps_at_least_the_limit_and_only_slightly_more() {
    let limit = prop_oneof![Just(0), 1_u64..5_000, 5_000_u64..30_000_000];
    let outcome = crate::runner(CASES).run(&(limit, vec(event(), 1..40)), |(limit, events)| {
        let (mut schedule, mut partition) = (Schedule::default(), Partition::default());
        let (mut now, mut starts, mut largest, mut marks) = (0, 0, 0, false);
        for event in events {
            match event {
                Event::Published {
                    count,
                    bytes,
                    rolls,
                } => {
                    (0..count)
                        .for_each(|n| partition.publish(bytes + n % 7, true, rolls && n == 0));
                    largest = largest.max(bytes + 6);
                }
                Event::Marked => {
                    partition.publish(60, false, false);
                    marks = true;
                }
                Event::Passed { minutes } => now += minutes * MINUTE,
                // The broker shows the deleted records of the first segment again.
                Event::BrokerRestarted => {
                    starts += 1;
                    let kept = partition
                        .segments
                        .iter()
                        .rev()
                        .find(|start| **start <= partition.first);
                    partition.first = kept.copied().unwrap_or_default();
                }
                Event::OperatorRestarted => schedule = Schedule::default(),
            }
            look(&mut schedule, &mut partition, limit, starts, now);
        }
        // Eventually all published records are read.
        for _ in 0..60 {
            now += 61 * MINUTE;
            look(&mut schedule, &mut partition, limit, starts, now);
        }
        let left = partition.bytes_from(partition.first);
        let most = limit + limit / 20 + largest;
        // Records that are skipped after a marker are not counted.
        prop_assert!(
            marks || left <= most,
            "{left} bytes are left of {limit}, records have up to {largest}"
        );
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn size_retention_reads_only_the_newest_records_and_each_only_once() {
    const LIMIT: u64 = 20_000_000;
    let (mut schedule, mut partition) = (Schedule::default(), Partition::default());
    (0..200_000).for_each(|n| partition.publish(1000, true, n % 10_000 == 0));
    let mut looks = 1;
    while !look(&mut schedule, &mut partition, LIMIT, 1, 0) {
        looks += 1;
    }
    let left = partition.bytes_from(partition.first);
    println!(
        "{} bytes read at {looks} looks, {left} are left of {LIMIT}",
        partition.returned
    );
    assert!((LIMIT..LIMIT * 21 / 20 + 1000).contains(&left), "{left}");
    assert!(
        partition.returned < LIMIT + (4 << 20),
        "{}",
        partition.returned
    );

    // A few new records are not read until there are more, or an hour has passed.
    partition.returned = 0;
    for minute in 1..60 {
        partition.publish(1000, true, false);
        look(&mut schedule, &mut partition, LIMIT, 1, minute * MINUTE);
    }
    assert_eq!(partition.returned, 0);
    look(&mut schedule, &mut partition, LIMIT, 1, 60 * MINUTE);
    assert_eq!(partition.returned, 59 * 1000);
    // Many new records are read once, and as many old ones are deleted.
    (0..10_000).for_each(|n| partition.publish(1000, true, n == 0));
    look(&mut schedule, &mut partition, LIMIT, 1, 61 * MINUTE);
    assert!(
        (9_000_000..11_000_000).contains(&partition.returned),
        "{}",
        partition.returned
    );
    assert!(partition.bytes_from(partition.first) <= LIMIT * 22 / 20);
}

#[test]
fn a_partition_without_new_records_is_not_read_again() {
    const LIMIT: u64 = 50_000;
    let (mut schedule, mut partition) = (Schedule::default(), Partition::default());
    (0..100).for_each(|_| partition.publish(1000, true, false));
    look(&mut schedule, &mut partition, LIMIT, 1, 0);
    assert!(std::mem::take(&mut partition.reads) > 0);
    look(&mut schedule, &mut partition, LIMIT, 1, 120 * MINUTE);
    assert_eq!(partition.reads, 0);
}

#[test]
fn records_that_cannot_exceed_the_limit_are_not_read() {
    let (mut schedule, mut partition) = (Schedule::default(), Partition::default());
    (0..100).for_each(|_| partition.publish(10_000_000, true, false));
    assert!(look(&mut schedule, &mut partition, 1 << 30, 1, 0));
    assert_eq!(
        partition.returned, 0,
        "100 records of at most 10 MiB are no 1 GiB"
    );
}

#[test]
fn size_retention_skips_the_offset_gap_of_a_rebuild_in_few_requests() {
    const GAP: std::ops::Range<u64> = 5_000_000..1_005_000_000;
    // Records of 1000 bytes: 10,000 are kept, and the gap lies between them.
    for newer in [0, 1, 3000] {
        let log = Log {
            first: 0,
            next: GAP.end + newer,
        };
        let orders = Kept {
            bytes: 10_000_000,
            ..Kept::ALL
        };
        let rules = rules(orders);
        let mut schedule = Schedule::default();
        schedule.begin(&rules, listed(), 0, 0);
        schedule.see(BTreeMap::from([("orders".to_owned(), vec![log])]));
        let mut requests = 0;
        while let Some(unread) = schedule.unread() {
            let offsets = (unread.from..GAP.start).chain(unread.from.max(GAP.end)..log.next);
            let page = offsets.take(unread.records as usize).map(|offset| Weighed {
                offset,
                bytes: 1000,
            });
            schedule.weigh(unread, &page.collect::<Vec<_>>());
            requests += 1;
            // An empty page does not show where the gap ends, so that case takes more requests.
            assert!(requests < if newer == 0 { 1500 } else { 150 }, "{newer}");
        }
        let kept = GAP.start - schedule.answered().unwrap().offsets[0].1 + newer;
        assert!((10_000..=10_500).contains(&kept), "{kept} with {newer}");

        let risk = |offset| schedule.risk(("orders", 0), orders, Dated { offset, at: 1 }, 1);
        let behind_by = |records| GAP.start + newer - records;
        assert_eq!(risk(behind_by(4000)), None, "the gap takes no space");
        assert_eq!(risk(behind_by(6000)), Some(Risk::Outgrows));
    }
}

#[test]
fn records_stop_waiting_for_a_backup_that_is_replaced_or_corrected_even_if_nothing_is_saved() {
    const NOW: i64 = 60 * MINUTE;
    let backups = |(name, progress): (&str, Progress)| {
        Backups(vec![AwaitedBackup {
            name: name.to_owned(),
            progress,
            ..AwaitedBackup::default()
        }])
    };
    let all = [
        ("a", Progress::Malformed),
        ("b", Progress::Malformed),
        ("a", Progress::Runs(None)),
        ("b", Progress::Runs(None)),
    ];
    for (before, after) in all.into_iter().flat_map(|it| all.map(|next| (it, next))) {
        let (mut schedule, rules) = (Schedule::default(), rules(Kept::ALL));
        schedule.begin(&rules, listed(), NOW, NOW);
        let expired = Expired {
            topic: "orders".to_owned(),
            offsets: vec![(0, 1)],
        };
        schedule.deletable(&backups(before), expired, &BTreeMap::new());
        schedule.over(Duration::ZERO);
        schedule.review_holds(&backups(after), &rules);
        // Otherwise the status would go on naming a backup or a fault that is gone.
        let still_waits = schedule.holds().unwrap().cause(None, NOW).is_some();
        assert_eq!(still_waits, before == after, "{before:?}, {after:?}");
    }
}

#[test]
fn new_records_are_read_once_they_are_a_twentieth_of_the_limit() {
    const LIMIT: u64 = 20_000;
    for (new_records, is_read) in [(9, false), (10, true)] {
        let (mut schedule, mut partition) = (Schedule::default(), Partition::default());
        (0..10).for_each(|_| partition.publish(100, true, false));
        look(&mut schedule, &mut partition, LIMIT, 0, 0);
        let reads = partition.reads;
        (0..new_records).for_each(|_| partition.publish(100, true, false));
        look(&mut schedule, &mut partition, LIMIT, 0, 59 * MINUTE);
        assert_eq!(partition.reads > reads, is_read, "{new_records} records");
    }
}
