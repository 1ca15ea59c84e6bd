//! A namespace that follows `docs/run/upgrade.md` while a producer writes. Its cluster `shop` has the operator's CA,
//! a login, a sink and a continuous backup. The pod of its cluster `other` is evicted after the old image is gone.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::EvictParams;
use rivven_client::Client;
use rivven_e2e::{Place, wait};
use rivven_operator::api::RivvenCluster;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::AbortHandle;

use super::{
    NEW, OLD, backup_advances, broker, new_operator_has_reconciled, workers_and_backup_run,
};
use crate::http_server::{self, Requests};
use crate::long::alone::restarts::history::History;
use crate::long::alone::restarts::tunnel;
use crate::long::own_ca::{install, start_forwarder};

const PRODUCER: &str = "the producer";

pub(super) struct Shop {
    place: Place,
    history: History,
    producer: AbortHandle,
    /// What the sink has delivered.
    requests: Arc<Mutex<Requests>>,
    old_brokers: [Value; 2],
    old_credentials: BTreeMap<String, Vec<u8>>,
}

impl Shop {
    /// Needs the operator of the last release.
    pub(super) async fn install() -> Result<Self> {
        let place = Place::alone("upgrade-restarts").await?;
        let (url, requests) = http_server::start(&place).await?;
        let logins = json!({ "auth": { "enabled": true, "mechanism": "scram" } });
        place.cluster("other", logins).await?;
        install(&place, &url, true).await?;
        start_forwarder(&place).await?;

        let pods = place.select::<Pod>("app=billing").await?;
        let forwarder = pods.first().context("the forwarder's pod")?.name_any();
        let (listener, history) = (TcpListener::bind("127.0.0.1:0").await?, History::default());
        let producer = produce(listener.local_addr()?.to_string(), history.clone());
        let tunnel = tunnel::serve(listener, place.api(), forwarder, history.clone());
        tokio::spawn(history.clone().watch("the tunnel", tunnel));
        let producer = tokio::spawn(history.clone().watch(PRODUCER, producer));
        produce_with_plugin(&place, "before").await?;
        Ok(Self {
            old_brokers: brokers(&place).await?,
            old_credentials: credentials(&place).await?,
            producer: producer.abort_handle(),
            place,
            history,
            requests,
        })
    }

    /// Takes the steps that follow the upgrade of the operator, and checks that nothing is lost.
    pub(super) async fn finish_upgrade(self) -> Result<()> {
        let place = &self.place;
        workers_and_backup_run(place, NEW).await?;
        advice(place, "other", |it| it.contains(OLD)).await?;
        backup_advances(place, "quickstart").await?;
        new_operator_has_reconciled(place, "shop").await?;
        produce_with_plugin(place, "upgraded").await?;
        ensure!(
            brokers(place).await? == self.old_brokers,
            "a broker has changed"
        );
        proxy_runs(place, "shop", OLD).await?;

        // Only a new pod has the new proxy, which must accept the same credentials.
        restart_as_advised(place).await?;
        produce_with_plugin(place, "restarted").await?;
        evict_without_old_image(place).await?;

        let new_credentials = credentials(place).await?;
        for (name, old) in &self.old_credentials {
            ensure!(new_credentials.get(name) == Some(old), "{name} has changed");
        }
        self.has_every_record().await?;
        self.place.done().await
    }

    async fn has_every_record(&self) -> Result<()> {
        self.history.check()?;
        self.producer.abort();
        let acknowledged = self.history.values(&[PRODUCER]);
        ensure!(acknowledged.len() > 100, "the producer has stalled");
        let consume = "kubectl rivven consume orders --cluster shop -u billing";
        let stored = self.place.shell(consume).await?;
        for record in &acknowledged {
            let count = stored.matches(record.as_str()).count();
            ensure!(count == 1, "{record} is stored {count} times");
        }
        let of_plugin = stored.lines().filter(|it| !it.starts_with("order-"));
        let of_plugin = of_plugin.collect::<Vec<_>>().join("\n");
        ensure!(
            of_plugin.contains("before\nupgraded\nrestarted"),
            "{of_plugin}"
        );
        let delivered = || {
            let bodies = self.requests.lock().ok()?.bodies.concat();
            acknowledged
                .iter()
                .all(|it| bodies.contains(it))
                .then_some(())
        };
        wait::patiently("every record at the sink", || async { Ok(delivered()) }).await?;
        println!(
            "{} acknowledged records are stored once, and delivered",
            acknowledged.len()
        );
        Ok(())
    }
}

async fn produce_with_plugin(place: &Place, text: &str) -> Result<()> {
    let produce = format!("echo {text} | kubectl rivven produce orders --cluster shop -u billing");
    place.shell(&produce).await.map(drop)
}

async fn brokers(place: &Place) -> Result<[Value; 2]> {
    Ok([broker(place, "shop").await?, broker(place, "other").await?])
}

/// Returns the certificates, private keys and passwords of the namespace, by `SECRET/KEY`.
async fn credentials(place: &Place) -> Result<BTreeMap<String, Vec<u8>>> {
    let secrets = place.list::<Secret>().await?;
    let mut found = BTreeMap::new();
    for key in ["ca.crt", "tls.crt", "tls.key", "password"] {
        let count = found.len();
        found.extend(secrets.iter().filter_map(|secret| {
            let value = secret.data.as_ref()?.get(key)?;
            Some((format!("{}/{key}", secret.name_any()), value.0.clone()))
        }));
        ensure!(found.len() > count, "no Secret has the key {key}");
    }
    Ok(found)
}

async fn proxy_runs(place: &Place, cluster: &str, wanted: &str) -> Result<()> {
    let pod = place.get::<Pod>(&format!("rivven-{cluster}-0")).await?;
    let containers = pod.spec.context("the pod's spec")?.containers;
    let proxy = containers.into_iter().find(|it| it.name == "tls-proxy");
    let image = proxy.and_then(|it| it.image).context("the proxy's image")?;
    ensure!(image == wanted, "the proxy runs {image}, not {wanted}");
    Ok(())
}

/// Ends at its first error.
async fn produce(address: String, history: History) -> Result<()> {
    let mut client = Client::connect(&address).await?;
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    for value in (0..u64::MAX).map(|number| format!("order-{number}.")) {
        client.publish("orders", value.clone()).await?;
        history.add(PRODUCER, &value);
        pace.tick().await;
    }
    Ok(())
}

/// Waits until the message of `RestartAdvised` is as expected. Without that condition, the message is empty.
async fn advice(place: &Place, cluster: &str, is_expected: fn(&str) -> bool) -> Result<()> {
    let matches = |found: Option<RivvenCluster>| {
        let conditions = found?.status?.conditions;
        let advice = conditions.iter().find(|it| it.type_ == "RestartAdvised");
        is_expected(advice.map_or("", |it| &it.message)).then_some(())
    };
    wait::watched("the advice about a restart", &place.api(), cluster, matches).await
}

async fn restart_as_advised(place: &Place) -> Result<()> {
    advice(place, "shop", |it| it.contains(OLD)).await?;
    let before = place.pods("shop").await?;
    place.shell("kubectl rivven restart shop").await?;
    place.restarted("shop", &before).await?;
    advice(place, "shop", str::is_empty).await?;
    place.as_wanted("shop").await?;
    place
        .shell("kubectl wait rivven --all --for=condition=Ready --timeout=6m")
        .await?;
    proxy_runs(place, "shop", NEW).await
}

async fn evict_without_old_image(place: &Place) -> Result<()> {
    const RENAME: &str = "tests/cluster/rename-image.sh";
    let before = place.pods("other").await?;
    place.shell(&format!("{RENAME} {OLD} {OLD}-hidden")).await?;
    let moved = async {
        place
            .api::<Pod>()
            .evict("rivven-other-0", &EvictParams::default())
            .await?;
        // Only the image is replaced, so a restart stays advised if the pod's generation has a risk.
        advice(place, "other", |it| !it.contains(OLD)).await?;
        place.restarted("other", &before).await?;
        proxy_runs(place, "other", NEW).await
    };
    let result = moved.await;
    place.shell(&format!("{RENAME} {OLD}-hidden {OLD}")).await?;
    result
}
