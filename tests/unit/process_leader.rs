//! Two replicas never both write, despite network faults, wrong clocks and outside changes to the Lease.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use rivven_operator::process::health::Health;
use rivven_operator::process::leader::{Elector, End, Leadership, Rights, Timing};
use rivven_operator::process::lease::{LeaseError, LeaseStore};
use rivven_operator::process::metrics::Metrics;
use rivven_operator::process::shutdown::{self, Stopper};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The network conditions of a request.
#[derive(Clone, Copy, Debug, Default)]
struct Network {
    /// The delay until the API server applies the request, which it does even after a client timeout.
    there: Duration,
    /// The delay of the response.
    back: Duration,
    /// The request never arrives.
    cut: bool,
    /// The request is applied, but the response is lost.
    lost_reply: bool,
}

impl Network {
    fn cut() -> Self {
        Self {
            cut: true,
            ..Self::default()
        }
    }

    fn lost_reply() -> Self {
        Self {
            lost_reply: true,
            ..Self::default()
        }
    }

    fn delayed(there: Duration, back: Duration) -> Self {
        Self {
            there,
            back,
            ..Self::default()
        }
    }
}

#[derive(Debug, Default)]
struct Server {
    lease: Option<Lease>,
    version: u64,
    /// Whether an operator has written to a custom resource.
    touched: bool,
}

impl Server {
    fn store(&mut self, mut lease: Lease) -> Lease {
        self.version += 1;
        lease.metadata.resource_version = Some(self.version.to_string());
        lease
            .metadata
            .uid
            .get_or_insert_with(|| format!("uid-{}", self.version));
        self.lease = Some(lease.clone());
        lease
    }

    fn replace(&mut self, lease: Lease) -> Result<Lease, LeaseError> {
        let live = self.lease.as_ref().ok_or(LeaseError::Gone)?;
        if live.metadata.resource_version != lease.metadata.resource_version
            || live.metadata.uid != lease.metadata.uid
        {
            return Err(LeaseError::Conflict);
        }
        Ok(self.store(lease))
    }
}

/// One candidate's connection to the API server.
#[derive(Clone, Debug, Default)]
struct Link {
    server: Arc<Mutex<Server>>,
    network: Arc<Mutex<Network>>,
    /// Whether the candidate's clock is wrong by years.
    wrong_clock: bool,
    /// Whether the check for an earlier operator hangs.
    blind: bool,
}

impl Link {
    fn to(server: &Arc<Mutex<Server>>) -> Self {
        Self {
            server: server.clone(),
            ..Self::default()
        }
    }

    fn set(&self, network: Network) {
        *self.network.lock().unwrap() = network;
    }

    async fn send<T: Send + 'static>(
        &self,
        apply: impl FnOnce(&mut Server) -> Result<T, LeaseError> + Send + 'static,
    ) -> Result<T, LeaseError> {
        let (network, server) = (*self.network.lock().unwrap(), self.server.clone());
        let request = tokio::spawn(async move {
            if network.cut {
                std::future::pending::<()>().await;
            }
            sleep(network.there).await;
            let answer = apply(&mut server.lock().unwrap());
            if network.lost_reply {
                std::future::pending::<()>().await;
            }
            sleep(network.back).await;
            answer
        });
        request.await.unwrap()
    }

    async fn untouched(&self) -> bool {
        if self.blind {
            std::future::pending::<()>().await;
        }
        self.send(|server| {
            // If this check preceded the Lease's creation, an old leader could renew and outlast the wait.
            assert!(server.version > 0, "looked before there was a Lease");
            Ok(!server.touched)
        })
        .await
        .unwrap()
    }

    fn as_written(&self, mut lease: Lease) -> Lease {
        if self.wrong_clock {
            let spec = lease.spec.get_or_insert_default();
            spec.renew_time = Some(MicroTime(Timestamp::UNIX_EPOCH));
        }
        lease
    }
}

impl LeaseStore for Link {
    async fn get(&self) -> Result<Option<Lease>, LeaseError> {
        self.send(|server| Ok(server.lease.clone())).await
    }

    async fn create(&self, lease: Lease) -> Result<Lease, LeaseError> {
        let lease = self.as_written(lease);
        self.send(|server| {
            if server.lease.is_some() {
                Err(LeaseError::Conflict)
            } else {
                Ok(server.store(lease))
            }
        })
        .await
    }

    async fn replace(&self, lease: Lease) -> Result<Lease, LeaseError> {
        let lease = self.as_written(lease);
        self.send(|server| server.replace(lease)).await
    }
}

struct Candidate {
    link: Link,
    leadership: Leadership,
    stopper: Stopper,
    run: JoinHandle<End>,
}

impl Candidate {
    fn start(name: &str, link: Link) -> Self {
        let (elector, leadership) = Elector::new(link.clone(), name.to_owned(), Timing::default());
        let looking = link.clone();
        let elector = elector.at_once_if(move || {
            let looking = looking.clone();
            async move { looking.untouched().await }.boxed()
        });
        let (stopper, stop) = shutdown::pair();
        let run = tokio::spawn(elector.run(async move { stop.requested().await }));
        Self {
            link,
            leadership,
            stopper,
            run,
        }
    }

    async fn leads(self) -> Self {
        timeout(Duration::from_mins(1), self.leadership.wait_until_leader())
            .await
            .expect("becomes the leader");
        self
    }

    async fn loses(&self) {
        timeout(Duration::from_mins(1), self.leadership.lost())
            .await
            .expect("loses the leadership");
    }
}

/// Returns a server without a Lease, with custom resources that an operator has written to.
fn server() -> Arc<Mutex<Server>> {
    let server = untouched();
    server.lock().unwrap().touched = true;
    server
}

/// Returns a server without a Lease and without any sign of an earlier operator.
fn untouched() -> Arc<Mutex<Server>> {
    Arc::default()
}

/// Returns a server with a released Lease, which a candidate acquires without waiting.
fn released() -> Arc<Mutex<Server>> {
    let server = server();
    server.lock().unwrap().store(lease("", 1));
    server
}

/// Returns a server, and the candidate `first` that has acquired its Lease.
async fn with_leader() -> (Arc<Mutex<Server>>, Candidate) {
    let server = released();
    let first = Candidate::start("first", Link::to(&server)).leads().await;
    (server, first)
}

fn lease(holder: &str, seconds: i32) -> Lease {
    let spec = LeaseSpec {
        holder_identity: Some(holder.to_owned()),
        lease_duration_seconds: Some(seconds),
        lease_transitions: Some(7),
        ..LeaseSpec::default()
    };
    Lease {
        spec: Some(spec),
        ..Lease::default()
    }
}

fn spec(server: &Arc<Mutex<Server>>) -> LeaseSpec {
    server.lock().unwrap().lease.clone().unwrap().spec.unwrap()
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Waits until the second candidate may write, and asserts that the first has stopped by then.
async fn hand_over(first: &Candidate, second: &Candidate) -> Duration {
    let start = Instant::now();
    while !second.leadership.may_write() {
        assert!(start.elapsed() < seconds(60), "nobody took over");
        sleep(Duration::from_millis(20)).await;
    }
    assert!(!first.leadership.may_write(), "both may write");
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn one_of_two_candidates_leads_and_keeps_leading() {
    let (server, first) = with_leader().await;
    let second = Candidate::start("second", Link::to(&server));
    for _ in 0..600 {
        sleep(Duration::from_millis(500)).await;
        assert!(first.leadership.may_write() && !second.leadership.may_write());
    }
    assert_eq!(spec(&server).lease_transitions, Some(8));
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_leader_stops_before_another_begins() {
    let (server, first) = with_leader().await;
    let second = Candidate::start("second", Link::to(&server));
    sleep(seconds(5)).await;
    first.link.set(Network::cut());
    let cut = Instant::now();
    first.loses().await;
    assert!(cut.elapsed() <= seconds(10) && !first.leadership.may_write());
    hand_over(&first, &second).await;
    assert!(cut.elapsed() >= seconds(13), "the Lease had not expired");
    assert_eq!(first.run.await.unwrap(), End::Lost);
}

#[tokio::test(start_paused = true)]
async fn no_write_begins_after_the_renew_deadline_even_if_the_election_loop_is_late() {
    let (_, first) = with_leader().await;
    // The election task no longer runs, as on a machine that is starved of CPU.
    first.run.abort();
    assert!(first.leadership.may_write());
    sleep(seconds(10)).await;
    assert!(!first.leadership.may_write());
}

#[tokio::test(start_paused = true)]
async fn a_late_response_does_not_extend_the_deadline() {
    let (_, first) = with_leader().await;
    first.link.set(Network::delayed(Duration::ZERO, seconds(4)));
    sleep(seconds(30)).await;
    assert!(first.leadership.may_write(), "slow is not gone");
    first
        .link
        .set(Network::delayed(Duration::ZERO, seconds(11)));
    let slow = Instant::now();
    first.loses().await;
    assert!(slow.elapsed() <= seconds(10));
}

#[tokio::test(start_paused = true)]
async fn the_renew_deadline_counts_from_the_request_not_the_response() {
    let (server, first) = with_leader().await;
    first.link.set(Network::delayed(Duration::ZERO, seconds(4)));
    let version = || server.lock().unwrap().version;
    let before = version();
    while version() == before {
        sleep(Duration::from_millis(1)).await;
    }
    let applied = Instant::now();
    first.link.set(Network::cut());
    sleep_until(applied + Duration::from_millis(9_900)).await;
    assert!(first.leadership.may_write(), "the answer has come");
    sleep_until(applied + seconds(10)).await;
    assert!(!first.leadership.may_write());
}

#[tokio::test(start_paused = true)]
async fn the_wait_after_creating_the_lease_counts_from_the_response_not_the_request() {
    let server = server();
    let link = Link::to(&server);
    link.set(Network::delayed(seconds(2), Duration::ZERO));
    let first = Candidate::start("first", link);
    while server.lock().unwrap().lease.is_none() {
        sleep(Duration::from_millis(1)).await;
    }
    let created = Instant::now();
    first.leadership.wait_until_leader().await;
    // A deleted Lease may have been renewed until the moment the new Lease was created.
    assert!(created.elapsed() >= Duration::from_millis(9_990));
}

#[tokio::test(start_paused = true)]
async fn a_leader_keeps_the_lease_after_lost_renewal_responses() {
    let (server, first) = with_leader().await;
    first.link.set(Network::lost_reply());
    sleep(seconds(6)).await;
    first.link.set(Network::default());
    sleep(seconds(60)).await;
    assert!(first.leadership.may_write());
    assert_eq!(spec(&server).lease_transitions, Some(8));
}

#[tokio::test(start_paused = true)]
async fn releasing_the_lease_lets_a_standby_lead_immediately() {
    let (server, first) = with_leader().await;
    let second = Candidate::start("second", Link::to(&server));
    sleep(seconds(20)).await;
    first.stopper.stop();
    let took = hand_over(&first, &second).await;
    assert!(took < seconds(5), "{took:?}");
    assert_eq!(first.run.await.unwrap(), End::Stopped);
    assert_eq!(spec(&server).lease_transitions, Some(9));
}

#[tokio::test(start_paused = true)]
async fn releasing_the_lease_stops_writes_first_and_clears_the_holder() {
    let (server, first) = with_leader().await;
    first.link.set(Network::delayed(seconds(1), Duration::ZERO));
    first.stopper.stop();
    tokio::task::yield_now().await;
    assert!(
        !first.leadership.may_write(),
        "may not write while the release is on its way"
    );
    assert_eq!(first.run.await.unwrap(), End::Stopped);
    sleep(seconds(2)).await;
    assert_eq!(
        (
            spec(&server).holder_identity.as_deref(),
            spec(&server).lease_duration_seconds
        ),
        (Some(""), Some(1))
    );
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_leader_stops_within_the_grace_period() {
    let (_, first) = with_leader().await;
    first.link.set(Network::cut());
    first.stopper.stop();
    let asked = Instant::now();
    assert_eq!(first.run.await.unwrap(), End::Stopped);
    assert!(asked.elapsed() + shutdown::DRAIN <= shutdown::GRACE);
}

#[tokio::test(start_paused = true)]
async fn a_standby_leaves_the_lease_alone_when_it_stops() {
    let (server, first) = with_leader().await;
    let second = Candidate::start("second", Link::to(&server));
    sleep(seconds(5)).await;
    second.stopper.stop();
    assert_eq!(second.run.await.unwrap(), End::Stopped);
    assert_eq!(spec(&server).holder_identity.as_deref(), Some("first"));
    assert!(first.leadership.may_write());
}

#[tokio::test(start_paused = true)]
async fn a_foreign_label_on_the_lease_is_kept_and_does_not_end_leadership() {
    let (server, first) = with_leader().await;
    for _ in 0..10 {
        let mut live = server.lock().unwrap().lease.clone().unwrap();
        live.metadata
            .labels
            .get_or_insert_default()
            .insert("team".to_owned(), "a".to_owned());
        server.lock().unwrap().store(live);
        sleep(seconds(3)).await;
        assert!(first.leadership.may_write());
    }
    let kept = server
        .lock()
        .unwrap()
        .lease
        .clone()
        .unwrap()
        .metadata
        .labels;
    assert!(kept.unwrap().contains_key("team"));
}

#[tokio::test(start_paused = true)]
async fn a_stolen_lease_is_noticed_at_the_next_renewal() {
    let (server, first) = with_leader().await;
    let mut live = server.lock().unwrap().lease.clone().unwrap();
    live.spec.as_mut().unwrap().holder_identity = Some("thief".to_owned());
    server.lock().unwrap().store(live);
    let stolen = Instant::now();
    first.loses().await;
    assert!(stolen.elapsed() <= seconds(2));
    assert!(!first.leadership.may_write());
    assert_eq!(first.run.await.unwrap(), End::Lost);
    assert_eq!(spec(&server).holder_identity.as_deref(), Some("thief"));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_leader_does_not_release_a_lease_that_another_holder_took() {
    let (server, first) = with_leader().await;
    server.lock().unwrap().store(lease("thief", 15));
    first.stopper.stop();
    assert_eq!(first.run.await.unwrap(), End::Stopped);
    assert_eq!(spec(&server).holder_identity.as_deref(), Some("thief"));
}

#[tokio::test(start_paused = true)]
async fn deleting_the_lease_ends_leadership_before_another_leader_begins() {
    let (server, first) = with_leader().await;
    // The leader cannot see that its Lease was deleted, and keeps writing until its deadline.
    first.link.set(Network::cut());
    server.lock().unwrap().lease = None;
    let second = Candidate::start("second", Link::to(&server));
    hand_over(&first, &second).await;

    server.lock().unwrap().lease = None;
    let deleted = Instant::now();
    second.loses().await;
    assert!(deleted.elapsed() <= seconds(2));
}

#[tokio::test(start_paused = true)]
async fn lease_creator_waits_one_renew_deadline() {
    let server = server();
    let start = Instant::now();
    let first = Candidate::start("first", Link::to(&server)).leads().await;
    assert!(start.elapsed() >= seconds(10) && first.leadership.may_write());
    assert_eq!(spec(&server).lease_transitions, Some(0));
}

#[tokio::test(start_paused = true)]
async fn on_first_install_the_operator_leads_immediately_with_restricted_writes() {
    let server = untouched();
    let start = Instant::now();
    let first = Candidate::start("first", Link::to(&server)).leads().await;
    assert!(start.elapsed() < Duration::from_millis(100));
    let until = start + seconds(10);
    while Instant::now() < until {
        let rights = first.leadership.rights();
        assert!(
            matches!(rights, Rights::Guarded(end) if end >= until),
            "{rights:?}"
        );
        sleep(Duration::from_millis(100)).await;
    }
    sleep(Duration::from_millis(100)).await;
    assert_eq!(first.leadership.rights(), Rights::Everything);
}

#[tokio::test(start_paused = true)]
async fn first_install_leader_defers_unrestricted_writes_while_an_old_leader_may_write() {
    let server = released();
    server.lock().unwrap().touched = false;
    let first = Candidate::start("first", Link::to(&server)).leads().await;
    first.link.set(Network::cut());
    server.lock().unwrap().lease = None;
    let second = Candidate::start("second", Link::to(&server)).leads().await;
    assert!(first.leadership.may_write() && !second.leadership.may_write());
    hand_over(&first, &second).await;
}

#[tokio::test(start_paused = true)]
async fn lease_creator_waits_if_it_cannot_detect_an_earlier_operator() {
    let server = untouched();
    let link = Link {
        blind: true,
        ..Link::to(&server)
    };
    let start = Instant::now();
    let first = Candidate::start("first", link).leads().await;
    assert!(start.elapsed() >= seconds(10));
    assert_eq!(first.leadership.rights(), Rights::Everything);
    assert_eq!(spec(&server).lease_transitions, Some(0));
}

#[tokio::test(start_paused = true)]
async fn stopping_a_first_install_leader_does_not_let_its_successor_skip_the_wait() {
    let server = released();
    server.lock().unwrap().touched = false;
    let first = Candidate::start("first", Link::to(&server)).leads().await;
    first.link.set(Network::cut());
    server.lock().unwrap().lease = None;
    let second = Candidate::start("second", Link::to(&server)).leads().await;
    second.stopper.stop();
    assert_eq!(second.run.await.unwrap(), End::Stopped);
    let third = Candidate::start("third", Link::to(&server));
    hand_over(&first, &third).await;
}

#[tokio::test(start_paused = true)]
async fn stopping_a_waiting_lease_creator_does_not_let_its_successor_skip_the_wait() {
    let (server, first) = with_leader().await;
    first.link.set(Network::cut());
    server.lock().unwrap().lease = None;
    let second = Candidate::start("second", Link::to(&server));
    sleep(seconds(1)).await;
    second.stopper.stop();
    assert_eq!(second.run.await.unwrap(), End::Stopped);
    let third = Candidate::start("third", Link::to(&server));
    hand_over(&first, &third).await;
}

#[tokio::test(start_paused = true)]
async fn two_candidates_that_start_together_do_not_both_lead() {
    let server = server();
    let slow = Network::delayed(Duration::from_millis(700), Duration::from_millis(700));
    let candidates: Vec<_> = ["first", "second"]
        .into_iter()
        .map(|name| {
            let link = Link::to(&server);
            link.set(slow);
            Candidate::start(name, link)
        })
        .collect();
    sleep(seconds(30)).await;
    assert_eq!(
        candidates
            .iter()
            .filter(|candidate| candidate.leadership.may_write())
            .count(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn clock_skew_does_not_affect_the_election() {
    let server = released();
    let first = Candidate::start(
        "first",
        Link {
            wrong_clock: true,
            ..Link::to(&server)
        },
    )
    .leads()
    .await;
    let second = Candidate::start("second", Link::to(&server));
    sleep(seconds(120)).await;
    assert!(
        first.leadership.may_write() && !second.leadership.may_write(),
        "taken over by the look of a timestamp"
    );

    first.run.abort();
    let took = hand_over(&first, &second).await;
    assert!(took >= seconds(13) && took < seconds(21), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_candidate_waits_for_the_lease_duration_of_a_dead_holder() {
    let server = server();
    server.lock().unwrap().store(lease("dead", 40));
    let start = Instant::now();
    let candidate = Candidate::start("first", Link::to(&server)).leads().await;
    assert!(start.elapsed() >= seconds(40) && candidate.leadership.may_write());
}

#[tokio::test(start_paused = true)]
async fn a_role_change_is_signalled_but_a_renewal_is_not() {
    let (server, first) = with_leader().await;
    let mut leadership = first.leadership.clone();
    let metrics = Metrics::new("0");
    let show = tokio::spawn(leadership.clone().show(metrics.clone()));
    timeout(seconds(5), leadership.changed())
        .await
        .expect("became the leader");
    assert!(
        timeout(seconds(60), leadership.changed()).await.is_err(),
        "a renewal is no change of role"
    );
    assert!(
        metrics
            .encode()
            .unwrap()
            .contains("rivven_operator_leader 1")
    );
    server.lock().unwrap().lease = None;
    timeout(seconds(5), leadership.changed())
        .await
        .expect("lost it");
    tokio::task::yield_now().await;
    assert!(
        metrics
            .encode()
            .unwrap()
            .contains("rivven_operator_leader 0")
    );
    show.abort();
}

#[tokio::test(start_paused = true)]
async fn the_election_sends_heartbeats_as_leader_as_standby_and_when_partitioned() {
    let server = released();
    let health = Health::new();
    let (elector, leadership) =
        Elector::new(Link::to(&server), "first".to_owned(), Timing::default());
    let running = tokio::spawn(
        elector
            .with_heartbeat(health.register("a", seconds(15)))
            .run(std::future::pending()),
    );
    let cut = Link::to(&server);
    cut.set(Network::cut());
    let (elector, _standby) = Elector::new(cut, "second".to_owned(), Timing::default());
    let other = tokio::spawn(
        elector
            .with_heartbeat(health.register("b", seconds(15)))
            .run(std::future::pending()),
    );
    for _ in 0..120 {
        sleep(seconds(1)).await;
        assert!(health.stuck().is_empty());
    }
    assert!(leadership.may_write());
    running.abort();
    other.abort();
    sleep(seconds(16)).await;
    assert_eq!(health.stuck().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_is_ready_once_it_has_read_the_lease_and_gives_it_up_when_a_loop_is_stuck() {
    let (link, health) = (Link::to(&released()), Health::new());
    link.set(Network::cut());
    let (elector, leadership) = Elector::new(link.clone(), "first".to_owned(), Timing::default());
    let elector = elector.with_heartbeat(health.register("election", seconds(60)));
    tokio::spawn(elector.run(std::future::pending()));
    sleep(seconds(60)).await;
    assert!(!health.is_ready());

    link.set(Network::default());
    leadership.wait_until_leader().await;
    assert!(health.is_ready());

    health.register("controller", seconds(60));
    assert!(timeout(seconds(60), leadership.lost()).await.is_err());
    assert!(timeout(seconds(15), leadership.lost()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn without_an_election_writes_are_allowed_and_leadership_is_never_lost() {
    let mut leadership = Leadership::always();
    leadership.wait_until_leader().await;
    assert!(leadership.may_write());
    assert!(timeout(seconds(3600), leadership.lost()).await.is_err());
    assert!(timeout(seconds(3600), leadership.changed()).await.is_err());
}

/// A seeded random generator, so that a failure can be reproduced.
struct Random(u64);

impl Random {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % sides
    }

    fn network(&mut self) -> Network {
        let mut delay = |longest| Duration::from_millis(self.roll(longest));
        match delay(6).as_millis() {
            0 => Network::cut(),
            1 => Network::lost_reply(),
            2 => Network::delayed(delay(12_000), Duration::ZERO),
            3 => Network::delayed(Duration::ZERO, delay(12_000)),
            _ => Network::delayed(delay(300), delay(300)),
        }
    }
}

/// Three candidates face network faults, Lease deletions and restarts. At most one may write at a time.
#[test]
fn under_any_network_faults_at_most_one_candidate_may_write() {
    let storms = rivven_test_support::seed::sample(100);
    let first = rivven_test_support::seed::seed(storms);
    let led: u32 = (first..first + u64::from(storms))
        .map(|seed| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap();
            runtime.block_on(storm(seed))
        })
        .sum();
    assert!(
        led > 500 * storms,
        "a leader existed in only {led} of {storms} times 6000 steps, so the faults are too severe for this test"
    );
}

/// Runs one random scenario, and returns how many of its steps had a leader.
async fn storm(seed: u64) -> u32 {
    let (server, mut random, mut started, mut led) = (server(), Random(seed * 0x9E37_79B9), 0, 0);
    let mut fresh = |link: Link| {
        started += 1;
        Candidate::start(&format!("candidate-{started}"), link)
    };
    let mut candidates: Vec<_> = (0..3).map(|_| fresh(Link::to(&server))).collect();
    for step in 0..6_000 {
        sleep(Duration::from_millis(50)).await;
        let writers = candidates
            .iter()
            .filter(|candidate| candidate.leadership.may_write())
            .count();
        assert!(
            writers <= 1,
            "{writers} may write: seed {seed}, step {step}"
        );
        led += u32::try_from(writers).unwrap();
        let chosen = usize::try_from(random.roll(3)).unwrap();
        match random.roll(240) {
            0..6 => candidates[chosen].link.set(random.network()),
            6 => server.lock().unwrap().lease = None,
            8 => {
                let mut server = server.lock().unwrap();
                server.touched = !server.touched;
            }
            7 => candidates[chosen].stopper.stop(),
            _ => {}
        }
        for candidate in candidates
            .iter_mut()
            .filter(|candidate| candidate.run.is_finished())
        {
            *candidate = fresh(candidate.link.clone());
        }
    }
    led
}
