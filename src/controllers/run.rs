//! Runs the controllers of every scope. A change of one object also triggers other reconciles:
//!
//! | Change | Reconciles |
//! |---|---|
//! | `RivvenCluster`, `RivvenConnect`, `RivvenBackup`, `RivvenRestore`, `RivvenUser` | the object |
//! | a cluster's phase, uid, certificate or allowed namespaces; a broker starts | the cluster's dependents |
//! | `RivvenBackup` | its cluster too, if that has `storage.rebuild` or the archive refuses it |
//! | `RivvenTopic` | the topic, unless the change is the operator's own write |
//! | a topic's ACLs | its cluster, and that cluster's access policy |
//! | a `RivvenTopic` is deleted | the other objects that name the same topic |
//! | an owned object | the owner that its labels name |
//! | the ACL file in a ConfigMap | the topics that wait for it |
//! | a login is missing, outdated or no longer needed; the roles change | the cluster's access policy |
//! | an access policy is written or confirmed | the cluster, and the objects that refer to it |
//!
//! The dependents of a cluster are its retention, its canary, its lag, its access policy and the objects
//! that refer to it.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc::unbounded;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, select_all};
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use kube::core::DeserializeGuard;
use kube::runtime::WatchStreamExt;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::Event::{Apply, Delete, InitApply};
use kube::{Client, Resource};
use rivven_fsm::Kind;
use tracing::debug;

use super::triggers::{Triggers, topics_with_new_rules};
use super::unreadable::report_unreadable_namespaces;
use super::watches::{Scope, Watch, Watches};
use crate::api::{RivvenBackup, RivvenCluster, RivvenTopic};
use crate::cluster::canary;
use crate::k8s::caches::Caches;
use crate::k8s::caches::packed::Packed;
use crate::k8s::changes::{Changes, Trigger, name_of};
use crate::memory::EXPIRY;
use crate::observer::Observer;
use crate::process::health::{Health, Heartbeat};
use crate::process::shutdown::Stop;
use crate::reconcile::isolation::isolate;
use crate::reconcile::slots::CONCURRENT_RECONCILES;
use crate::reconcile::{
    Cached, Context, Reconciled, Reconciler, back_off, forget, orphaning, reconcile,
};
use crate::{access, lag, retention};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(1);

type Cluster = DeserializeGuard<RivvenCluster>;
type Task = BoxFuture<'static, ()>;

/// Runs the controllers of `scopes` until `stop`. `context` receives the watch caches.
pub async fn run(
    client: Client,
    scopes: Vec<Scope>,
    health: &Health,
    stop: &Stop,
    context: impl FnOnce(Caches) -> Context,
) {
    let all = start(&client, scopes, health, stop, Box::new(context));
    all.await;
}

/// Not generic, so that it is compiled once and not in every program that calls [`run`].
fn start(
    client: &Client,
    scopes: Vec<Scope>,
    health: &Health,
    stop: &Stop,
    context: Box<dyn FnOnce(Caches) -> Context + '_>,
) -> Task {
    let (triggers, mut caches) = (Triggers::new(), Caches::default());
    let (mut opened, mut owned) = (Vec::new(), Vec::new());
    for scope in scopes {
        let mut watches = Watches::new(client.clone(), &scope, &mut caches, &triggers);
        let kinds: [_; Kind::ALL.len()] = [
            kind(watches.custom(&mut caches.clusters), Starter::clusters),
            kind(watches.custom(&mut caches.topics), Starter::topics),
            kind(watches.custom(&mut caches.connects), Starter::dependents),
            kind(watches.custom(&mut caches.backups), Starter::backups),
            kind(watches.custom(&mut caches.restores), Starter::dependents),
            kind(watches.custom(&mut caches.users), Starter::dependents),
        ];
        opened.push((scope, kinds));
        owned.push(watches.run().boxed());
    }
    let (ctx, health) = (Arc::new(context(caches)), health.clone());
    let mut controllers = Vec::new();
    for (scope, kinds) in opened {
        let starter = Starter {
            ctx: Arc::clone(&ctx),
            triggers: triggers.clone(),
            health: health.clone(),
            stop: stop.clone(),
            scope,
        };
        controllers.extend(kinds.map(|start| start(&starter)));
    }
    Box::pin(async move {
        let caches = &ctx.observer.caches;
        // Objects that waited for a namespace have no other trigger if nothing has changed there.
        let on_recovery = || {
            for cluster in caches.clusters.select_all(|_| true) {
                ctx.findings.send(name_of(cluster.meta()));
                triggers.clusters.send(name_of(cluster.meta()));
            }
        };
        tokio::select! {
            () = report_unreadable_namespaces(caches.progress.clone(), health, ctx.metrics.clone(), on_recovery) => {}
            () = sweep(&ctx.observer) => {}
            () = run_all(owned) => {}
            () = run_all(controllers) => {}
        }
    })
}

/// Runs tasks until all have ended. `join_all` would poll each of them whenever one is woken.
fn run_all(tasks: impl IntoIterator<Item = Task>) -> Task {
    FuturesUnordered::from_iter(tasks).collect().boxed()
}

/// Defers the start of a controller until the context exists, which needs the caches of all scopes.
fn kind<C: Cached>(
    watch: Watch<C>,
    start: fn(&Starter, Watch<C>) -> Task,
) -> Box<dyn FnOnce(&Starter) -> Task> {
    Box::new(move |starter| start(starter, watch))
}

/// Starts the controllers of one scope.
struct Starter {
    ctx: Arc<Context>,
    triggers: Triggers,
    health: Health,
    stop: Stop,
    scope: Scope,
}

impl Starter {
    /// Starts the controller of a kind that refers to a cluster and needs no other triggers.
    fn dependents<K: Reconciler>(&self, mut watch: Watch<DeserializeGuard<K>>) -> Task {
        let store = watch.store.clone();
        let dependents = move |changed: Option<(&str, &str)>| {
            let refers = |object: &K| changed.is_none() || object.cluster() == changed;
            let found = store.state_filter(|object| object.0.as_ref().is_ok_and(refers));
            found.iter().map(|object| name_of(object.meta())).collect()
        };
        let changes = [&self.triggers.clusters, &self.ctx.access_outcomes];
        watch
            .triggers
            .extend(changes.map(|it| it.subscribe(dependents.clone())));
        let logins = self.ctx.access_inputs.clone();
        watch.events = Box::pin(watch.events.inspect_ok(move |event| {
            if let Delete(DeserializeGuard(Ok(object))) = event
                && let Some((namespace, name)) = object.cluster()
            {
                logins.send((namespace.to_owned(), name.to_owned()));
            }
        }));
        self.reconciler(watch)
    }

    fn backups(&self, mut watch: Watch<DeserializeGuard<RivvenBackup>>) -> Task {
        let ctx = Arc::clone(&self.ctx);
        watch.events = Box::pin(watch.events.inspect_ok(move |event| {
            let rebuilds = |it: &RivvenCluster| it.spec.storage.rebuild.is_some();
            if let Apply(DeserializeGuard(Ok(backup))) | Delete(DeserializeGuard(Ok(backup))) =
                event
                && let Some((namespace, name)) = backup.cluster()
                && (ctx.observer.caches.is_cluster(namespace, name, rebuilds)
                    || backup.status.iter().any(|it| it.archive_owner.is_some()))
            {
                ctx.findings.send((namespace.to_owned(), name.to_owned()));
            }
        }));
        self.dependents(watch)
    }

    fn clusters(&self, mut watch: Watch<Cluster>) -> Task {
        let (store, triggers) = (watch.store.clone(), self.triggers.clone());
        watch.triggers.push(triggers.clusters_with_new_acls());
        let changes = [&self.ctx.findings, &self.ctx.access_outcomes];
        watch
            .triggers
            .extend(changes.map(|it| changed(it, store.clone())));
        watch.events = Box::pin(watch.events.inspect_ok(move |event| match event {
            Apply(DeserializeGuard(Ok(cluster))) => {
                triggers.on_cluster(cluster);
            }
            Delete(cluster) => triggers.clusters.send_deleted(name_of(cluster.meta())),
            _ => {}
        }));
        let periodic = || Watch {
            store: store.clone(),
            events: futures::stream::pending().boxed(),
            triggers: vec![changed(&self.triggers.clusters, store.clone())],
        };
        let mut policies = periodic();
        policies.triggers.extend([
            self.triggers.clusters_with_new_acls(),
            changed(&self.ctx.access_inputs, store.clone()),
        ]);
        let mut limits = periodic();
        limits
            .triggers
            .push(self.triggers.clusters_with_edited_topics());
        let controllers = [
            self.controller("access", CONCURRENT_RECONCILES, policies, |cluster, ctx| {
                access::reconcile(cluster, ctx).boxed()
            }),
            self.controller(
                "retention",
                CONCURRENT_RECONCILES,
                limits,
                |cluster, ctx| retention::reconcile(cluster, ctx).boxed(),
            ),
            // No concurrency limit, so that slow brokers do not delay the checks of others.
            self.controller("canaries", 0, periodic(), |cluster, ctx| {
                canary::reconcile(cluster, ctx).boxed()
            }),
            self.controller("lag", 0, periodic(), |cluster, ctx| {
                lag::reconcile(cluster, ctx).boxed()
            }),
            self.reconciler(watch),
        ];
        run_all(controllers)
    }

    fn topics(&self, mut watch: Watch<Packed<RivvenTopic>>) -> Task {
        let (caches, triggers) = (&self.ctx.observer.caches, self.triggers.clone());
        let (names, (duplicate, duplicates)) = (caches.topic_names.clone(), unbounded());
        watch.triggers.extend([
            triggers
                .clusters
                .subscribe(move |cluster| names.of(cluster)),
            triggers.topics_awaiting_acls(caches.clone()),
            topics_with_new_rules(&self.ctx),
            duplicates.boxed(),
        ]);
        let ctx = Arc::clone(&self.ctx);
        watch.events = Box::pin(watch.events.try_filter(move |event| {
            let names = &ctx.observer.caches.topic_names;
            // The index must have each topic by the time that the store has it.
            if let InitApply(packed) = event
                && let Some(topic) = packed.at_least_outline()
            {
                names.insert(&topic);
            }
            if let Apply(packed) = event {
                if let Ok(topic) = &packed.unpack() {
                    names.insert(topic);
                    triggers.on_topic(topic, false);
                    // Its ownership mark or its deletion decides what the other objects of its topic may do.
                    for other in names.duplicates(topic) {
                        let _ = duplicate.unbounded_send(other);
                    }
                } else if let Some(topic) = &packed.outline() {
                    names.insert(topic);
                }
                // There may be thousands of topics, and the operator writes each twice.
                return ready(!ctx.is_own_write(packed.meta()));
            }
            if let Delete(packed) = event
                && let Some(topic) = packed.at_least_outline()
            {
                triggers.on_topic(&topic, true);
                // Another object that names the same topic may manage it now.
                for other in names.remove(&topic) {
                    let _ = duplicate.unbounded_send(other);
                }
            }
            ready(true)
        }));
        self.reconciler(watch)
    }

    fn reconciler<C: Cached>(&self, watch: Watch<C>) -> Task {
        let name = format!("{} controller", C::Kind::KIND);
        self.controller(&name, CONCURRENT_RECONCILES, watch, |object, ctx| {
            reconcile(object, ctx).boxed()
        })
    }

    fn controller<C: Cached>(
        &self,
        name: &str,
        concurrency: u16,
        watch: Watch<C>,
        work: fn(Arc<C>, Arc<Context>) -> BoxFuture<'static, Reconciled>,
    ) -> Task {
        let (ctx, stop) = (Arc::clone(&self.ctx), self.stop.clone());
        let events = watch.events.try_filter(move |event| {
            match event {
                Apply(object) => orphaning::check_finalizers(&ctx.observer.memory, object.meta()),
                Delete(object) => forget::<C::Kind>(&ctx, object.meta()),
                _ => {}
            }
            ready(matches!(event, Apply(_)))
        });
        let triggers = select_all(watch.triggers);
        let controller = Controller::for_stream(events.applied_objects(), watch.store)
            .with_config(Config::default().concurrency(concurrency))
            .reconcile_on(triggers.map(|(ns, name)| ObjectRef::new(&name).within(&ns)))
            .graceful_shutdown_on(async move { stop.requested().await })
            .run(
                move |object, ctx| isolate(object.clone(), ctx.clone(), work(object, ctx)).boxed(),
                |object, error, ctx| {
                    Action::requeue(back_off(&ctx, C::Kind::KIND, object.meta(), error))
                },
                Arc::clone(&self.ctx),
            );
        let scope = self.scope.0.as_deref().unwrap_or("all namespaces");
        let heartbeat = self
            .health
            .register(format!("{name} of {scope}"), HEARTBEAT_TIMEOUT);
        drive(controller, heartbeat).boxed()
    }
}

/// Yields the changed clusters themselves.
fn changed(changes: &Changes, all: Store<Cluster>) -> Trigger {
    changes.subscribe(move |cluster| match cluster {
        Some((namespace, name)) => vec![(namespace.to_owned(), name.to_owned())],
        None => all.state().iter().map(|one| name_of(one.meta())).collect(),
    })
}

/// Polls a controller and sends heartbeats, which stop if the task is no longer polled.
async fn drive<T, E: std::fmt::Display>(
    controller: impl Stream<Item = Result<T, E>>,
    heartbeat: Heartbeat,
) {
    let mut controller = std::pin::pin!(controller);
    let mut tick = tokio::time::interval(HEARTBEAT_INTERVAL);
    loop {
        tokio::select! {
            item = controller.next() => match item {
                // Failed reconciles are already logged, and a trigger for a deleted object is fine.
                Some(outcome) => if let Err(error) = outcome { debug!(%error, "controller") },
                None => break,
            },
            _ = tick.tick() => heartbeat.beat(),
        }
    }
    heartbeat.finish();
}

async fn sweep(observer: &Observer) {
    loop {
        tokio::time::sleep(EXPIRY).await;
        observer.memory.sweep(&observer.caches.owner_uids());
        observer.lists.sweep();
    }
}
