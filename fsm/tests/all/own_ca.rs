//! The operator's CA through eleven years: a client that follows its Secret is never refused.
#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::collections::{BTreeSet, VecDeque};

use chrono::{DateTime, TimeDelta, Utc};
use proptest::collection::vec;
use proptest::prelude::*;
use rivven_fsm::cluster::plan::own_ca::{self, CA_LIFETIME, CERTIFICATE_LIFETIME};
use rivven_fsm::cluster::{Ca, Issued, OwnCa, OwnSecret, Step};
use rivven_fsm::facts::Presence;
use rivven_fsm::reconcile::ReconcileStep;
use rivven_fsm::status::{Finding, Reason};

use crate::runner;

const YEAR: usize = 365;

struct World {
    own: OwnCa,
    now: DateTime<Utc>,
    created: u32,
}

impl World {
    fn new() -> Self {
        let secret = |name: &str| OwnSecret {
            name: name.to_owned(),
            presence: Presence::Missing,
            is_restored: false,
        };
        let mut world = Self {
            own: OwnCa {
                ca_secret: secret("ca"),
                certificate_secret: secret("tls"),
                cas: Vec::new(),
                certificate: None,
                recorded: None,
                published: BTreeSet::new(),
            },
            now: DateTime::UNIX_EPOCH,
            created: 0,
        };
        world.settle();
        world
    }

    /// Runs one step, as an operator that crashes after each.
    fn step(&mut self) -> Option<&'static str> {
        let step = own_ca::steps(&self.own, self.now).into_iter().next()?;
        let name = step.name();
        let own = &mut self.own;
        match step {
            Step::CreateCa => {
                self.created += 1;
                let ca = Ca {
                    id: self.created.to_string(),
                    expires: self.now + CA_LIFETIME,
                    ..Ca::default()
                };
                own.cas.push(ca);
                own.ca_secret.presence = Presence::Current;
            }
            Step::RecordCa { id } => own.recorded = Some(id),
            Step::RecordCaPublication { id } => {
                let ca = own.cas.iter_mut().find(|it| it.id == id).unwrap();
                ca.published_at = Some(self.now);
            }
            Step::IssueCertificate { issuer, trusted } => {
                let certificate = own.certificate.insert(Issued::default());
                certificate.issuer = issuer;
                certificate.trusted = trusted;
                certificate.begins = self.now;
                certificate.expires = self.now + CERTIFICATE_LIFETIME;
                certificate.has_names = true;
                own.certificate_secret.presence = Presence::Current;
            }
            Step::UpdateSecret { name } if name == "ca" => {
                own.ca_secret = OwnSecret {
                    name,
                    presence: Presence::Current,
                    is_restored: false,
                };
            }
            Step::UpdateSecret { name } => {
                own.certificate_secret = OwnSecret {
                    name,
                    presence: Presence::Current,
                    is_restored: false,
                };
            }
            other => panic!("{other:?}"),
        }
        Some(name)
    }

    fn settle(&mut self) -> Vec<&'static str> {
        let steps: Vec<_> = std::iter::from_fn(|| self.step()).take(10).collect();
        assert!(steps.len() < 10, "the steps do not end: {steps:?}");
        steps
    }

    fn certificate(&self) -> Issued {
        self.own.certificate.clone().unwrap()
    }

    fn accepts(&self, trusted: &BTreeSet<String>, served: &Issued) -> bool {
        let mut cas = self.own.cas.iter();
        trusted.contains(&served.issuer)
            && (served.begins..served.expires).contains(&self.now)
            && cas.any(|it| it.id == served.issuer && self.now < it.expires)
    }

    fn obstacle(&self) -> Option<Reason> {
        own_ca::obstacle(&self.own).as_ref().map(Finding::reason)
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    OperatorDown { days: usize },
    NamesChange,
    CertificateLost,
}

#[test]
fn a_client_that_follows_its_secret_is_never_refused_in_eleven_years() {
    let event = prop_oneof![
        (1..80_usize).prop_map(|days| Event::OperatorDown { days }),
        Just(Event::NamesChange),
        Just(Event::CertificateLost),
    ];
    // Brokers may wait a month for their window, and a client may restart only every four months.
    let cases = (1..30_usize, 1..120_usize, vec((5..100_usize, event), 100));
    let play = |(broker_delay, client_delay, events): (usize, usize, Vec<(usize, Event)>)| {
        let mut world = World::new();
        let mut to_broker = VecDeque::from(vec![world.certificate(); broker_delay]);
        let mut to_client = VecDeque::from(vec![world.certificate().trusted; client_delay]);
        let mut events = events.into_iter();
        let mut down_until = 0;
        let mut next_event = 1;
        for day in 0..11 * YEAR {
            world.now += TimeDelta::days(1);
            if day == next_event
                && let Some((pause, event)) = events.next()
            {
                match event {
                    Event::OperatorDown { days } => down_until = day + days,
                    Event::NamesChange => world.own.certificate.as_mut().unwrap().has_names = false,
                    Event::CertificateLost => world.own.certificate = None,
                }
                next_event = day.max(down_until) + pause;
            }
            // The kubelet keeps the files of a deleted Secret.
            let mounted = world.own.certificate.as_ref().or(to_broker.back());
            to_broker.push_back(mounted.unwrap().clone());
            let served = to_broker.pop_front().unwrap();
            if day >= down_until {
                world.own.published.clone_from(&served.trusted);
                world.step();
            }
            to_client.push_back(world.own.published.clone());
            let trusted = to_client.pop_front().unwrap();
            prop_assert!(world.accepts(&trusted, &served), "a client on day {day}");
            let next = to_broker.back().unwrap();
            prop_assert!(
                world.accepts(&served.trusted, next) && world.accepts(&next.trusted, &served),
                "two brokers of one rollout on day {day}"
            );
        }
        prop_assert_eq!(world.own.published, ["2".to_owned()].into());
        Ok(())
    };
    runner(100).run(&cases, play).unwrap();
}

#[test]
fn a_certificate_is_renewed_after_eight_months_and_a_ca_signs_for_nine_years() {
    let mut world = World::new();
    let mut steps = Vec::new();
    for day in 1..11 * YEAR {
        world.now += TimeDelta::days(1);
        world.own.published = world.certificate().trusted;
        steps.extend(world.settle().into_iter().map(|step| (step, day)));
    }
    let days_of = |name| -> Vec<_> {
        steps
            .iter()
            .filter_map(|(step, day)| (*step == name).then_some(*day))
            .collect()
    };
    assert_eq!(days_of("IssueCertificate")[..3], [243, 486, 729]);
    assert_eq!(days_of("CreateCa"), [8 * YEAR + 3]);
    assert_eq!(days_of("RecordCa"), [9 * YEAR + 4]);
}

#[test]
fn the_certificate_is_valid_again_after_any_absence_of_the_operator() {
    for months in -2..150 {
        let mut world = World::new();
        world.now += TimeDelta::days(30 * months);
        world.settle();
        let served = world.certificate();
        assert!(world.accepts(&served.trusted, &served), "{months}");
        let is_first_ca_valid = world.now < world.own.cas[0].expires;
        assert_eq!(served.issuer == "1", is_first_ca_valid, "{months}");
    }
}

#[test]
fn a_lost_ca_is_replaced_only_after_its_confirmation() {
    let losses: [fn(&mut OwnCa); 3] = [
        |_| {},
        |own| own.certificate = None,
        // The cluster comes back from git, and only the certificate from a backup.
        |own| {
            own.recorded = None;
            own.certificate_secret.is_restored = true;
            own.certificate_secret.presence = Presence::Drifted;
        },
    ];
    for lose_more in losses {
        let mut world = World::new();
        world.own.cas.clear();
        lose_more(&mut world.own);
        world.settle();
        assert_eq!(world.obstacle(), Some(Reason::CaLost));
        assert_eq!(world.own.cas, []);

        world.own.recorded = None;
        assert_eq!(world.settle(), ["CreateCa", "RecordCa", "IssueCertificate"]);
        assert_eq!(world.obstacle(), None);
    }
}

#[test]
fn nothing_is_written_while_a_secret_is_foreign_or_unknown() {
    for (presence, reason) in [
        (
            Presence::Foreign {
                owner: "another".into(),
            },
            Reason::NameCollision,
        ),
        (
            Presence::Unknown {
                why: "timeout".into(),
            },
            Reason::Unreadable,
        ),
        (Presence::Deleting, Reason::WaitingForDeletion),
    ] {
        let mut world = World::new();
        world.own.cas.clear();
        world.own.recorded = None;
        world.own.ca_secret.presence = presence;
        assert_eq!(world.step(), None);
        assert_eq!(world.obstacle(), Some(reason));
    }
}
