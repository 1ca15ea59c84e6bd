//! Brokers that require a login, also from the operator, while the operator's password changes.

use anyhow::{Context, Result, ensure};
use rivven_client::Client;
use rivven_e2e::Place;
use rivven_operator::api::Phase;
use rivven_operator::names;
use rivven_test_broker::users::password_hash;
use serde_json::json;

async fn put(place: &Place, operator: &str) -> Result<()> {
    let hash =
        |password| json!({ "password_hash": password_hash(password, 4096), "roles": ["admin"] });
    let users = json!({ "users": { "operator": hash(operator), "app": hash("the app's own") } })
        .to_string();
    place
        .secret(
            "users",
            &[
                (names::USERS_KEY, &users),
                ("username", "operator"),
                ("password", operator),
            ],
        )
        .await
}

/// The topics that a user can list, or `None` if the first broker rejects the login.
async fn topics(place: &Place, user: &str, password: &str) -> Result<Option<Vec<String>>> {
    let door = place.door(&names::pod("x", 0), names::CLIENT_PORT).await?;
    let mut client = Client::connect(&door.address).await?;
    if client.list_topics().await.is_ok() {
        return Err(anyhow::anyhow!("whoever comes is let in"));
    }
    let mut client = Client::connect(&door.address).await?;
    match client.authenticate_scram(user, password).await {
        Ok(_) => Ok(Some(client.list_topics().await?)),
        Err(_) => Ok(None),
    }
}

#[tokio::test]
async fn the_operator_still_logs_in_after_its_password_changes() -> Result<()> {
    // A short resync, because the operator may get Secrets but not watch them.
    let place = Place::with_operator("login", &["resyncSeconds=10"]).await?;
    let auth = json!({ "enabled": true, "mechanism": "scram", "scramSecretName": "users" });
    place.clustered("x", json!({ "auth": auth })).await?;
    let waits = place.cluster_reports("x", "PrerequisiteMissing").await?;
    ensure!(waits.phase == Some(Phase::Pending), "{waits:?}");
    put(&place, "first").await?;
    place.cluster_is("x", Phase::Ready).await?;
    place
        .topic("orders", "x", json!({ "replicationFactor": 3 }))
        .await?;
    place.topic_is("orders", Phase::Ready).await?;
    ensure!(
        topics(&place, "app", "guessed").await?.is_none(),
        "a guess is refused"
    );
    let seen = topics(&place, "app", "the app's own")
        .await?
        .context("the app is let in")?;
    ensure!(seen == ["orders"], "{seen:?}");

    let before = place.pods("x").await?;
    put(&place, "second").await?;
    place.restarted("x", &before).await?;
    ensure!(
        topics(&place, "operator", "first").await?.is_none(),
        "the old password is refused"
    );
    place
        .topic("returns", "x", json!({ "replicationFactor": 3 }))
        .await?;
    place.topic_is("returns", Phase::Ready).await?;
    place.done().await
}
