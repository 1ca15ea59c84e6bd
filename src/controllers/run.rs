//! Starts the controllers of every scope and keeps them going. A change of one object makes others
//! look again, too:
//!
//! | Change | Who looks again |
//! |---|---|
//! | of a `RivvenCluster` | the cluster; if its phase, its identity or who may refer to it changed, also its retention and the topics, connects, backups and restores that refer to it |
//! | of a `RivvenTopic` | the topic, unless the operator wrote the change itself; if its access rules changed, also its cluster; if it was deleted, also the other objects about the same topic |
//! | of a `RivvenConnect`, a `RivvenBackup` or a `RivvenRestore` | itself |
//! | of an object that the operator made | the cluster, the connect, the backup or the restore in its labels |
//! | … of a pod, if a broker started | also its cluster's retention, and the topics, connects, backups and restores that refer to the cluster |
//! | … of a ConfigMap, if access rules were written | also the topics that wait for that |

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::select_all;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, Resource};
use rivven_fsm::Kind;
use serde::de::DeserializeOwned;
use tracing::debug;

use super::triggers::{AclChanges, Cluster, ClusterChanges, Topic, Woken, wake};
use super::unreadable::tell_of_the_blind;
use super::watches::{Scope, Watch, Watches};
use crate::cluster::{self, canary};
use crate::k8s::caches::Caches;
use crate::memory::{EXPIRY, Memory};
use crate::process::health::{Health, Heartbeat};
use crate::process::shutdown::Stop;
use crate::reconcile::context::{Context, ReconcileError};
use crate::reconcile::isolation::isolated;
use crate::reconcile::{jobs, slots};
use crate::{connect, retention, topic};

/// How often a controller's loop shows that it is alive, and how long it may be silent.
const BEAT: Duration = Duration::from_secs(5);
const SILENCE: Duration = Duration::from_mins(1);

/// Runs the controllers of `scopes` until `stop`. `context` is given the caches that the watches
/// fill.
pub async fn run(
    client: Client,
    scopes: Vec<Scope>,
    health: &Health,
    stop: &Stop,
    context: impl FnOnce(Caches) -> Context,
) {
    let (clusters, acls) = (ClusterChanges::new(), AclChanges::new());
    let mut caches = Caches::default();
    let open = |scope: &Scope| Watches::open(&client, scope, &mut caches, (&clusters, &acls));
    let opened = scopes.iter().map(open).collect();
    let start = Start {
        ctx: Arc::new(context(caches)),
        clusters,
        acls,
        stop: stop.clone(),
    };
    start.all(&scopes, opened, health).await;
}

/// What every controller is started with.
struct Start {
    ctx: Arc<Context>,
    clusters: ClusterChanges,
    acls: AclChanges,
    stop: Stop,
}

impl Start {
    /// Boxed, so that it is compiled here and not again in every program that runs it.
    fn all(
        self,
        scopes: &[Scope],
        opened: Vec<Watches>,
        health: &Health,
    ) -> BoxFuture<'static, ()> {
        let (mut controllers, mut made) = (Vec::new(), Vec::new());
        for (Scope(scope), opened) in scopes.iter().zip(opened) {
            let place = scope.as_deref().unwrap_or("all namespaces");
            let beat = |what: &str| health.register(format!("{what} of {place}"), SILENCE);
            let beat_of = |kind: Kind| beat(&format!("{kind} controller"));
            let woken = opened.woken;
            let store = &opened.clusters.store;
            controllers.push(self.periodic(
                store,
                config(),
                retention::reconcile,
                beat("retention"),
            ));
            // Without a limit, so that slow brokers delay the check of no other.
            controllers.push(self.periodic(
                store,
                Config::default(),
                canary::reconcile,
                beat("canaries"),
            ));
            controllers.push(self.clusters(
                opened.clusters,
                woken.clusters,
                beat_of(Kind::Cluster),
            ));
            controllers.push(self.topics(opened.topics, beat_of(Kind::Topic)));
            controllers.push(self.referring(
                (Kind::Connect, beat_of(Kind::Connect)),
                (opened.connects, woken.connects),
                |connect, own| connect.spec.cluster_ref.target(own),
                connect::reconcile,
            ));
            controllers.push(self.referring(
                (Kind::Backup, beat_of(Kind::Backup)),
                (opened.backups, woken.backups),
                |backup, own| (own, &backup.spec.cluster_ref.name),
                jobs::reconcile,
            ));
            controllers.push(self.referring(
                (Kind::Restore, beat_of(Kind::Restore)),
                (opened.restores, woken.restores),
                |restore, own| (own, &restore.spec.cluster_ref.name),
                jobs::reconcile,
            ));
            made.push(opened.made);
        }
        let health = health.clone();
        async move {
            let progress = self.ctx.observer.caches().progress.clone();
            tokio::select! {
                () = tell_of_the_blind(progress, health, self.ctx.metrics.clone()) => {}
                () = select_all(made).for_each(|()| std::future::ready(())) => {}
                () = sweep(&self.ctx.observer.memory, &self.ctx.observer.caches) => {}
                _ = join_all(controllers) => {}
            }
        }
        .boxed()
    }

    fn clusters(
        &self,
        watch: Watch<Cluster>,
        woken: Woken<Cluster>,
        heartbeat: Heartbeat,
    ) -> BoxFuture<'static, ()> {
        let canaries = changed(&self.ctx.canaries, watch.store.clone());
        let (ctx, changes) = (Arc::clone(&self.ctx), self.clusters.clone());
        let events = watch.events.inspect(move |event| match event {
            Ok(watcher::Event::Delete(gone)) => {
                ctx.forget(Kind::Cluster, gone.meta());
                changes.gone(gone.meta());
            }
            Ok(watcher::Event::Apply(seen) | watcher::Event::InitApply(seen)) => {
                changes.cluster(seen);
            }
            _ => {}
        });
        let controller = Controller::for_stream(events.applied_objects(), watch.store)
            .with_config(config())
            .reconcile_on(woken)
            .reconcile_on(self.acls.clusters())
            .reconcile_on(canaries)
            .graceful_shutdown_on(self.stopped())
            .run(
                isolated(Kind::Cluster, cluster::reconcile),
                cluster::back_off,
                Arc::clone(&self.ctx),
            );
        drive(controller, heartbeat).boxed()
    }

    /// Of work that is repeated for each cluster, apart from its reconciles.
    fn periodic<F>(
        &self,
        store: &Store<Cluster>,
        config: Config,
        reconcile: fn(Arc<Cluster>, Arc<Context>) -> F,
        heartbeat: Heartbeat,
    ) -> BoxFuture<'static, ()>
    where
        F: Future<Output = Result<Action, ReconcileError>> + Send + 'static,
    {
        let controller = Controller::for_stream(futures::stream::pending(), store.clone())
            .with_config(config)
            .reconcile_on(changed(&self.clusters, store.clone()))
            .graceful_shutdown_on(self.stopped())
            .run(
                isolated(Kind::Cluster, reconcile),
                cluster::back_off,
                Arc::clone(&self.ctx),
            );
        drive(controller, heartbeat).boxed()
    }

    fn topics(&self, watch: Watch<Topic>, heartbeat: Heartbeat) -> BoxFuture<'static, ()> {
        let (ctx, caches) = (Arc::clone(&self.ctx), self.ctx.observer.caches());
        let (names, acls) = (caches.topic_names.clone(), self.acls.clone());
        let (rival, rivals) = wake();
        let events = watch.events.inspect(move |event| match event {
            Ok(watcher::Event::Apply(seen) | watcher::Event::InitApply(seen)) => {
                if let Ok(seen) = &seen.unpack() {
                    names.seen(seen);
                    acls.topic(seen, false);
                } else if let Some(seen) = &seen.outline() {
                    names.seen(seen);
                }
            }
            Ok(watcher::Event::Delete(gone)) => {
                ctx.forget(Kind::Topic, gone.meta());
                let Some(gone) = gone.at_least_outline() else {
                    return;
                };
                acls.topic(&gone, true);
                // Two objects about the same topic concern each other: when the older one goes, the
                // other may act.
                for (namespace, name) in names.gone(&gone) {
                    let _ = rival.send(ObjectRef::new(&name).within(&namespace));
                }
            }
            _ => {}
        });
        let (writer, names) = (Arc::clone(&self.ctx), caches.topic_names.clone());
        let referring = move |cluster: Option<(&str, &str)>| {
            names
                .of(cluster)
                .iter()
                .map(|(namespace, name)| ObjectRef::new(name).within(namespace))
                .collect()
        };
        // There may be thousands of topics, each written twice.
        let others = events
            .applied_objects()
            .try_filter(move |topic: &Topic| std::future::ready(!writer.is_echo(topic.meta())));
        let controller = Controller::for_stream(others, watch.store)
            .with_config(config())
            .reconcile_on(self.clusters.dependents(referring))
            .reconcile_on(self.acls.topics(caches.clone()))
            .reconcile_on(rivals)
            .graceful_shutdown_on(self.stopped())
            .run(
                isolated(Kind::Topic, topic::reconcile),
                topic::back_off,
                Arc::clone(&self.ctx),
            );
        drive(controller, heartbeat).boxed()
    }

    /// Of a kind whose objects refer to a cluster, and are woken by what was made for them.
    /// `target`: the cluster of an object in this namespace.
    fn referring<K, F>(
        &self,
        (kind, heartbeat): (Kind, Heartbeat),
        (watch, woken): (Watch<DeserializeGuard<K>>, Woken<DeserializeGuard<K>>),
        target: for<'a> fn(&'a K, &'a str) -> (&'a str, &'a str),
        reconcile: fn(Arc<DeserializeGuard<K>>, Arc<Context>) -> F,
    ) -> BoxFuture<'static, ()>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
        F: Future<Output = Result<Action, ReconcileError>> + Send + 'static,
    {
        let (ctx, all) = (Arc::clone(&self.ctx), watch.store.clone());
        let events = watch.events.inspect(move |event| {
            if let Ok(watcher::Event::Delete(gone)) = event {
                ctx.forget(kind, gone.meta());
            }
        });
        let referring = move |cluster: Option<(&str, &str)>| {
            let refers = |object: &K| {
                let own = object.meta().namespace.as_deref().unwrap_or_default();
                cluster.is_none_or(|cluster| target(object, own) == cluster)
            };
            let found = all.state_filter(|object| object.0.as_ref().is_ok_and(refers));
            found
                .iter()
                .map(|object| ObjectRef::from_obj(object.as_ref()))
                .collect()
        };
        let back_off =
            move |object: Arc<DeserializeGuard<K>>, error: &ReconcileError, ctx: Arc<Context>| {
                Action::requeue(ctx.back_off(kind, object.meta(), error))
            };
        let controller = Controller::for_stream(events.applied_objects(), watch.store)
            .with_config(config())
            .reconcile_on(self.clusters.dependents(referring))
            .reconcile_on(woken)
            .graceful_shutdown_on(self.stopped())
            .run(isolated(kind, reconcile), back_off, Arc::clone(&self.ctx));
        drive(controller, heartbeat).boxed()
    }

    fn stopped(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        let stop = self.stop.clone();
        async move { stop.requested().await }
    }
}

/// The clusters themselves that `changes` reports.
fn changed(changes: &ClusterChanges, all: Store<Cluster>) -> Woken<Cluster> {
    let find = move |cluster: Option<(&str, &str)>| match cluster {
        Some((namespace, name)) => vec![ObjectRef::new(name).within(namespace)],
        None => all
            .state()
            .iter()
            .map(|cluster| ObjectRef::from_obj(cluster.as_ref()))
            .collect(),
    };
    changes.dependents(find).boxed()
}

fn config() -> Config {
    Config::default().concurrency(slots::ALL)
}

/// Polls a controller and beats its heart: a loop that is not polled any more falls silent.
async fn drive<T, E: std::fmt::Display>(
    controller: impl Stream<Item = Result<T, E>>,
    heartbeat: Heartbeat,
) {
    let mut controller = std::pin::pin!(controller);
    let mut tick = tokio::time::interval(BEAT);
    loop {
        tokio::select! {
            item = controller.next() => match item {
                // A reconcile's failure was logged where it happened; a trigger for an object that
                // is gone is none.
                Some(outcome) => if let Err(error) = outcome { debug!(%error, "controller") },
                None => break,
            },
            _ = tick.tick() => heartbeat.beat(),
        }
    }
    heartbeat.finish();
}

async fn sweep(memory: &Memory, caches: &Caches) {
    loop {
        tokio::time::sleep(EXPIRY).await;
        memory.sweep(&caches.owner_uids());
    }
}
