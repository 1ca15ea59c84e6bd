//! An expired certificate is an outage, and any valid spec ends it.

use rivven_test_support::seed::{sample, seed};

use super::*;
use crate::one_broker::close_windows;
use crate::support::cluster::Clustered;
use crate::support::{
    as_wanted, assert_condition, assert_message, assert_phase, change, cluster, items, until_reason,
};

/// A window that opens once in four years, for a minute.
fn closed_window() -> Value {
    json!({ "maintenanceWindows": [{ "schedule": "0 3 29 2 *", "durationMinutes": 1 }] })
}

#[tokio::test(start_paused = true)]
async fn an_expiry_is_an_outage_and_restarts_the_broker_only_onto_a_valid_certificate() {
    let world = serving(&Ca::new("ca")).await;
    world.sim.advance(89 * DAY);
    close_windows(&world).await;
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    until(&world, "a wait for the window", |status| {
        condition(status, "Ready")["reason"] == "OutsideMaintenanceWindow"
    })
    .await;
    let pod = pods(&world);

    world.sim.advance(DAY);
    world.pass(90).await;
    assert_phase(&status(&world), "Degraded", "CertificateInvalid");
    assert_message(&status(&world), "new clients cannot connect");
    assert_condition(
        &condition(&status(&world), "Serving"),
        "False",
        "CertificateInvalid",
    );
    assert_eq!(pods(&world), pod, "connected clients are still served");

    switch(&world, own_ca()).await;
    assert_eq!(refusal(&world, HOST), None);
}

#[tokio::test(start_paused = true)]
async fn a_coming_expiry_is_the_reason_also_during_a_wait_and_gets_one_warning() {
    let world = serving(&Ca::new("ca")).await;
    world.sim.advance(80 * DAY);
    world.pass(90).await;
    assert_phase(&status(&world), "Ready", "CertificateEnding");
    close_windows(&world).await;
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    world.pass(90).await;
    assert_phase(&status(&world), "Upgrading", "CertificateEnding");
    assert_condition(
        &condition(&status(&world), "Ready"),
        "False",
        "OutsideMaintenanceWindow",
    );
    assert_eq!(world.warnings("CertificateEnding"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_an_issuer_is_reported_only_when_its_renewal_is_overdue() {
    let world = running().await;
    install_certificate_kind(&world);
    let valid = world.sim.now().timestamp() - 60..(world.sim.now() + 12 * DAY).timestamp();
    world.secret(
        "rivven-x-tls",
        &Ca::new("ca").issue_valid(&[PODS], valid).data(),
    );
    switch(
        &world,
        json!({ "enabled": true, "issuerRef": { "name": "ca" } }),
    )
    .await;
    for (days, reason) in [(9, "AsWanted"), (2, "CertificateEnding")] {
        world.sim.advance(days * DAY);
        world.pass(90).await;
        assert_phase(&status(&world), "Ready", reason);
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    NoTls,
    OwnCa,
    /// The spec names a new Secret, of a new CA.
    Secret,
    /// The spec names a new issuer, which issues once and never renews.
    Issuer,
    MissingSecret,
    /// The operator is down until every certificate has expired.
    Expiry,
    WindowCloses,
}

const VALID: [Event; 4] = [Event::NoTls, Event::OwnCa, Event::Secret, Event::Issuer];
const OTHERS: [Event; 4] = [
    Event::Expiry,
    Event::Expiry,
    Event::MissingSecret,
    Event::WindowCloses,
];

struct Case {
    world: World,
    /// All issuers have one CA.
    ca: Ca,
    last_issuer: Value,
    events: Vec<Event>,
}

impl Case {
    fn apply(&mut self, event: Event) {
        self.events.push(event);
        let (world, name) = (&mut self.world, format!("number-{}", self.events.len()));
        match event {
            Event::NoTls => set_tls(world, json!({ "enabled": false })),
            Event::OwnCa => set_tls(world, own_ca()),
            Event::Secret => {
                world.secret(&name, &for_90_days(world, &Ca::new(&name), &[PODS]).data());
                set_tls(world, of_secret(&name));
            }
            Event::Issuer => set_tls(
                world,
                json!({ "enabled": true, "issuerRef": { "name": name } }),
            ),
            Event::MissingSecret => set_tls(world, of_secret(&name)),
            Event::Expiry => {
                // The fake proxy loads its certificate when it is first asked.
                served(world);
                world.sim.advance(366 * DAY);
                world.restart();
            }
            Event::WindowCloses => change(world, &closed_window()),
        }
    }

    /// Lets time pass, and acts as cert-manager.
    async fn pass(&mut self, seconds: u64) {
        let world = &self.world;
        for _ in 0..seconds {
            world.pass(1).await;
            let request = world.find(CERTIFICATES, "rivven-x").unwrap_or_default();
            if request["spec"]["issuerRef"] != self.last_issuer {
                self.last_issuer = request["spec"]["issuerRef"].clone();
                let names: Vec<_> = items(&request["spec"]["dnsNames"])
                    .filter_map(Value::as_str)
                    .collect();
                world.secret("rivven-x-tls", &for_90_days(world, &self.ca, &names).data());
            }
        }
    }

    /// Waits until the spec is accepted with one of these reasons, and clients can connect.
    async fn serves(&mut self, reasons: &[&str]) {
        for _ in 0..60 {
            self.pass(5).await;
            let (world, status) = (&self.world, status(&self.world));
            if reasons.iter().any(|it| status["reason"] == *it)
                && condition(&status, "SpecAccepted")["status"] == "True"
                && (served(world).is_none() || refusal(world, HOST).is_none())
            {
                return;
            }
        }
        panic!("after {:?}: {:#}", self.events, status(&self.world));
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_valid_spec_heals_after_any_expiries_and_changes_of_tls() {
    let cases = sample(32);
    let mut random = fastrand::Rng::with_seed(seed(cases));
    let pairs = VALID
        .into_iter()
        .flat_map(|first| VALID.map(|last| (first, last)));
    // With this step, the first cases already have each source, and 16 have each pair.
    for (first, last) in pairs.cycle().step_by(7).take(cases as usize) {
        let mut case = Case {
            world: running().await,
            ca: Ca::new("issuers"),
            last_issuer: Value::Null,
            events: Vec::new(),
        };
        install_certificate_kind(&case.world);
        case.apply(first);
        case.serves(&["AsWanted"]).await;
        if random.bool() {
            case.apply(Event::WindowCloses);
            case.pass(2).await;
        }
        for _ in 0..random.u8(1..4) {
            case.apply(random.choice([VALID, OTHERS, OTHERS].concat()).unwrap());
            case.pass(random.u64(0..20)).await;
        }
        case.apply(last);
        case.serves(&["AsWanted", "OutsideMaintenanceWindow"]).await;
        change(&case.world, &json!({ "maintenanceWindows": [] }));
        case.serves(&["AsWanted"]).await;
        assert_eq!(
            served(&case.world).is_none(),
            last == Event::NoTls,
            "{:?}",
            case.events
        );
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn several_brokers_with_an_expired_certificate_restart_without_a_window() {
        let mut world = World::<Clustered>::new(1);
        world.sim.set_time(chrono::Utc::now());
        world.start(|_| {});
        let ca = Ca::new("ca");
        world.secret("brokers", &for_90_days(&world, &ca, &[PODS]).data());
        world.apply(cluster(
            &json!({ "replicas": 3, "version": "0.1.0", "tls": of_secret("brokers") }),
        ));
        as_wanted(&world).await;
        change(&world, &closed_window());
        world.secret("brokers", &ca.issue(&[PODS]).data());
        until_reason(&world, "OutsideMaintenanceWindow").await;

        let before = pods(&world);
        world.sim.advance(91 * DAY);
        restarted(&world, &before).await;
    }
}
