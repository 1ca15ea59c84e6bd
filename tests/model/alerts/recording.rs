//! The series of an installation, minute by minute.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use rivven_test_support::depth;

use crate::incidents::{Incident, Object};
use crate::installation::{BROKER, Installation};
use crate::promtool::{RULES, Series, label};
use crate::proxy::SCRAPES;
use crate::timetable::{BEGIN, DELAY, END, REPAIR};

/// The minutes that the operator takes to report all effects of a change.
const SETTLES_IN: usize = 6;

/// The values of one object's series.
type Values = BTreeMap<String, String>;
/// The series of the operator itself have no object.
type Scrape = BTreeMap<Option<(String, String)>, Values>;

pub struct Recording(Vec<Scrape>);

impl Recording {
    pub fn of(incident: &Incident) -> Self {
        Self::run(&[(BEGIN, incident)], END)
    }

    pub fn of_pair([first, second]: [&Incident; 2]) -> Self {
        Self::run(&[(BEGIN, first), (BEGIN + DELAY, second)], REPAIR)
    }

    fn run(incidents: &[(usize, &Incident)], minutes: usize) -> Self {
        LazyLock::force(&SCRAPES);
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let has_own_certificate = incidents.iter().any(|it| it.1.has_own_certificate);
            let installation = Installation::healthy(has_own_certificate).await;
            let mut scrapes = Vec::new();
            for minute in 0..minutes {
                scrapes.push(scrape(&installation));
                for (begin, incident) in incidents {
                    if minute == *begin {
                        (incident.begins)(&installation);
                    }
                    if minute >= REPAIR {
                        (incident.repair)(&installation, (minute - REPAIR) as u64);
                    } else if minute >= *begin {
                        (incident.goes_on)(&installation, (minute - begin) as u64);
                    }
                }
                if is_changing(incidents, minute) {
                    installation.pass_minute().await;
                } else {
                    assert_steady(&scrapes, incidents);
                }
            }
            Self(scrapes)
        })
    }

    /// Combines the recordings of incidents on different objects, as if the second had begun later. Each decides
    /// the series of its own object. Those of a third object are the first's, if that has changed which there are.
    pub fn overlay([(of_first, first), (of_second, second)]: [(Object, &Self); 2]) -> Self {
        let [of_first, of_second] = [of_first, of_second].map(|it| Some(it.key()));
        let at = |minute: usize| {
            let mut scrape = first.0[minute].clone();
            if minute <= BEGIN + DELAY {
                return scrape;
            }
            let is_changed = |object: &Option<_>| {
                let names = |minute: usize| first.0[minute].get(object).into_iter().flatten();
                !names(minute).map(|it| it.0).eq(names(0).map(|it| it.0))
            };
            let keeps_first = |object: &Option<_>| {
                *object == of_first || *object != of_second && is_changed(object)
            };
            scrape.retain(|object, _| keeps_first(object));
            let mut later = second.0[minute - DELAY].clone();
            later.retain(|object, _| !keeps_first(object));
            scrape.extend(later);
            scrape
        };
        Self((0..REPAIR).map(at).collect())
    }

    pub fn series(&self) -> Series<'_> {
        let mut all = BTreeMap::new();
        for (minute, scrape) in self.0.iter().enumerate() {
            for (series, value) in scrape.values().flatten() {
                let values = all.entry(series.as_str());
                values.or_insert_with(|| vec![None; self.0.len()])[minute] = Some(value.as_str());
            }
        }
        all
    }
}

/// Whether the model's time passes in this minute. A minute takes a tenth of a second, and most incidents stop
/// changing their series within a few. So except in a search, the model stands still from then on.
fn is_changing(incidents: &[(usize, &Incident)], minute: usize) -> bool {
    let is_within = |begin: usize, minutes: usize| (begin..begin + minutes).contains(&minute);
    let settles_in = depth::size(SETTLES_IN, SETTLES_IN, END);
    is_within(REPAIR, settles_in)
        || incidents.iter().any(|(begin, incident)| {
            is_within(*begin, incident.changes_for + settles_in) && minute < REPAIR
        })
}

/// Fails if the model is about to stand still although series have just appeared or disappeared.
fn assert_steady(scrapes: &[Scrape], incidents: &[(usize, &Incident)]) {
    let names = |scrape: &Scrape| {
        scrape
            .values()
            .flat_map(Values::keys)
            .cloned()
            .collect::<Vec<_>>()
    };
    if let [.., before, last] = scrapes {
        let incident = incidents[0].1.name;
        assert_eq!(names(before), names(last), "{incident}: raise changes_for");
    }
}

/// Returns the series that the rules read.
fn scrape(installation: &Installation) -> Scrape {
    // The PodMonitor adds these labels.
    let of_pod = format!(r#"{{namespace="default",name="x",pod="{BROKER}"}} "#);
    let of_proxy = installation.scrape_proxy().lines();
    let of_proxy = of_proxy.filter(|line| !line.contains('{'));
    let mut lines = of_proxy
        .map(|line| line.replacen(' ', &of_pod, 1))
        .collect::<Vec<_>>();
    lines.extend(installation.world.scrape().lines().map(str::to_owned));

    let mut scrape = Scrape::new();
    for (series, value) in lines.iter().filter_map(|line| line.rsplit_once(' ')) {
        let metric = series.split('{').next().unwrap();
        if metric.starts_with("rivven_") && RULES.contains(metric) {
            let values = scrape.entry(object_of(series)).or_default();
            values.insert(series.to_owned(), value.to_owned());
        }
    }
    scrape
}

fn object_of(series: &str) -> Option<(String, String)> {
    let name = label(series, "name")?;
    let (kind, name) = match (label(series, "kind"), label(series, "group")) {
        (Some(kind), _) => (kind, name),
        (None, Some(group)) => ("group", group),
        (None, None) if series.starts_with("rivven_backup_") => ("RivvenBackup", name),
        (None, None) => ("RivvenCluster", name),
    };
    Some((kind.to_owned(), name.to_owned()))
}
