//! Logins and access rules on the released broker, with the published client.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use rivven_client::Client;
use rivven_e2e::commands::blocks;
use rivven_e2e::exchange::Door;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenTopic, RivvenUser};
use rivven_operator::names;
use serde_json::{Value, json};

const PAGE: &str = "docs/run/logins.md";
const TOPIC: &str = "orders-events";

async fn password(place: &Place, user: &str) -> Result<String> {
    let data = place
        .get::<Secret>(&format!("rivven-{user}-user"))
        .await?
        .data;
    let password = data.and_then(|mut data| data.remove("password"));
    Ok(String::from_utf8(password.context("a password")?.0)?)
}

async fn log_in(door: &Door, user: &str, password: &str) -> Result<Client> {
    let mut client = Client::connect(&door.address).await?;
    client.authenticate_scram(user, password).await?;
    Ok(client)
}

async fn write(client: &mut Client) -> Result<()> {
    client
        .publish_to_partition(TOPIC, 0, None::<Vec<u8>>, "order")
        .await?;
    Ok(())
}

/// Waits until the condition `AclsApplied` of the topic's current spec has this reason.
async fn rules_are(place: &Place, reason: &str) -> Result<()> {
    let has_reason = |topic: Option<RivvenTopic>| {
        let RivvenTopic {
            metadata, status, ..
        } = topic?;
        let found = status?
            .conditions
            .into_iter()
            .find(|it| it.type_ == "AclsApplied")?;
        (found.reason == reason && found.observed_generation == metadata.generation).then_some(())
    };
    wait::watched(reason, &place.api(), TOPIC, has_reason).await
}

/// Returns the spec of the topic in Rivven's documentation, with one replica.
fn documented_topic() -> Result<Value> {
    let sample = include_str!("../../../../deploy/samples/kubernetes-topic.yaml");
    let mut spec = serde_saphyr::from_str::<Value>(sample)?["spec"].take();
    spec["clusterRef"]["name"] = json!("shop");
    (
        spec["replicationFactor"],
        spec["config"]["minInsyncReplicas"],
    ) = (json!(1), json!(1));
    Ok(spec)
}

#[tokio::test]
async fn the_documented_rules_are_enforced_and_change_on_open_connections() -> Result<()> {
    let place = Place::new("access").await?;
    let [_, create] = blocks(PAGE, "Create a cluster with logins")?;
    place.shell(&create).await?;
    place
        .patch::<RivvenTopic>(TOPIC, json!({ "spec": documented_topic()? }))
        .await?;
    rules_are(&place, "AsWanted").await?;
    let (pods, door) = (
        place.pods("shop").await?,
        place.door("rivven-shop-0", names::CLIENT_PORT).await?,
    );

    let old = password(&place, "order-service").await?;
    let mut writer = log_in(&door, "order-service", &old).await?;
    let mut reader = log_in(&door, "analytics", &password(&place, "analytics").await?).await?;
    let mut stranger = Client::connect(&door.address).await?;
    write(&mut writer).await?;
    let refusal = write(&mut reader).await.err().context("analytics wrote")?;
    ensure!(
        refusal.to_string().contains("TOPIC_AUTHORIZATION_FAILED"),
        "{refusal}"
    );
    ensure!(write(&mut stranger).await.is_err() && stranger.list_topics().await.is_err());
    ensure!(stranger.consume(TOPIC, 0, 0, 10).await.is_err());
    ensure!(reader.consume(TOPIC, 0, 0, 10).await?.len() == 1);
    ensure!(reader.list_topics().await? == [TOPIC]);
    let listed = place.shell("! kubectl rivven refusals shop").await?;
    ensure!(
        listed.contains("analytics") && !listed.contains("rivven:"),
        "{listed}"
    );

    let (began, acls) = (Instant::now(), [documented_topic()?["acls"][0].take()]);
    place
        .patch::<RivvenTopic>(TOPIC, json!({ "spec": { "acls": acls } }))
        .await?;
    rules_are(&place, "AsWanted").await?;
    println!("a right was revoked in {:.1?}", began.elapsed());
    let refusal = reader
        .consume(TOPIC, 0, 0, 10)
        .await
        .err()
        .context("analytics read")?;
    ensure!(
        refusal.to_string().contains("TOPIC_AUTHORIZATION_FAILED"),
        "{refusal}"
    );

    let [rotate] = blocks(PAGE, "Rotate a password")?;
    place.shell(&rotate).await?;
    let changed =
        || async { Ok(Some(password(&place, "order-service").await?).filter(|it| *it != old)) };
    let new = wait::closely("the new password", changed).await?;
    for password in [&new, &old] {
        writer = log_in(&door, "order-service", password).await?;
        write(&mut writer).await?;
    }
    let [revoke] = blocks(PAGE, "End a leaked password")?;
    place.shell(&revoke).await?;
    wait::until("the revocation", || async {
        let row = place
            .shell("kubectl get rivvenuser order-service -o wide")
            .await?;
        Ok(row.contains("is complete").then_some(()))
    })
    .await?;
    for leaked in [&old, &new] {
        ensure!(log_in(&door, "order-service", leaked).await.is_err());
    }
    ensure!(write(&mut writer).await.is_err());

    let newest = password(&place, "order-service").await?;
    let mut writer = log_in(&door, "order-service", &newest).await?;
    place.delete::<RivvenUser>("order-service").await?;
    place.gone::<RivvenUser>("order-service").await?;
    ensure!(write(&mut writer).await.is_err());
    ensure!(place.pods("shop").await? == pods);
    place.done().await
}

mod long {
    use super::*;

    /// The released worker cannot log in by itself. Its finite source runs as a Job.
    #[tokio::test]
    async fn a_running_cluster_moves_to_logins_with_its_worker_and_backup() -> Result<()> {
        let place = Place::new("audit").await?;
        place.ready_cluster("shop").await?;
        place.topic(TOPIC, "shop", documented_topic()?).await?;
        rules_are(&place, "AuthenticationOff").await?;
        for user in ["order-service", "analytics"] {
            let spec = json!({ "clusterRef": { "name": "shop" } });
            place.create_with::<RivvenUser>(user, spec).await?;
        }
        place
            .shell("kubectl wait rivvenusers --all --for=condition=Ready --timeout=3m")
            .await?;
        let early = password(&place, "order-service").await?;
        let sink = json!({ "name": "log", "connector": "stdout", "topics": ["generated"], "consumerGroup": "log", "startOffset": "earliest" });
        place
            .pipeline("p", "shop", json!({ "sinks": [sink] }))
            .await?;
        place
            .pipeline_reports("p", |it| it.phase == Some(Phase::Ready))
            .await?;

        let [audit, list, enforce] = blocks(PAGE, "Move a running cluster to logins")?;
        let open = place.pods("shop").await?;
        place.shell(&audit).await?;
        place.restarted("shop", &open).await?;
        rules_are(&place, "AuditMode").await?;
        let (pods, door) = (
            place.pods("shop").await?,
            place.door("rivven-shop-0", names::CLIENT_PORT).await?,
        );
        let mut stranger = Client::connect(&door.address).await?;
        write(&mut stranger).await?;
        let listed = place.shell(&format!("! {list}")).await?;
        println!("{listed}");
        ensure!(
            listed
                .lines()
                .any(|it| it.contains("(no login)") && it.contains(TOPIC))
        );
        place.shell(&enforce).await?;
        rules_are(&place, "AsWanted").await?;
        ensure!(write(&mut stranger).await.is_err());
        log_in(&door, "order-service", &early).await?;

        let source = json!({ "name": "five", "connector": "datagen", "topic": "generated", "datagen": { "maxEvents": 5 } });
        let patch = json!({ "spec": { "sources": [source] } });
        place
            .shell(&format!(
                "kubectl patch rivvenconnect p --type merge -p '{patch}'"
            ))
            .await?;
        let delivered =
            "kubectl wait job -l rivven.io/connect=p --for=condition=Complete --timeout=1s
        kubectl logs deployment/rivven-connect-p -c rivven | grep -q event_type";
        wait::until("the records in the sink", || async {
            Ok(place.shell(delivered).await.ok())
        })
        .await?;

        place.backup("shop").await?;
        let restore = "kubectl wait rivvenbackup/quickstart --for=condition=Ready --timeout=3m
        kubectl rivven restore quickstart --topics orders-events --rename orders-events=again
        kubectl rivven rehearse shop";
        let restored = place.shell(restore).await?;
        ensure!(restored.contains("1 record was written"), "{restored}");
        let listed = place.shell("! kubectl rivven refusals shop").await?;
        ensure!(
            listed.lines().skip(1).all(|it| it.contains("(no login)")),
            "{listed}"
        );
        ensure!(place.pods("shop").await? == pods);
        place.done().await
    }
}
