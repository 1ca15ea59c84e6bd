//! The sink `azure` with Azurite, which checks signatures.

use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::TryStreamExt;
use hmac::{Hmac, Mac};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::broker::Broker;
use crate::support::process::{Process, address, client, program, until};
use crate::support::worker::{Worker, sink};

const ACCOUNT: &str = "shop";
const KEY: &[u8] = b"the key of the account in tests";

/// A shared access signature for the whole account.
fn sas_token() -> String {
    let (rights, expiry, version) = ("rwlc", "2099-01-01T00:00:00Z", "2019-12-12");
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(KEY).unwrap();
    mac.update(format!("{ACCOUNT}\n{rights}\nb\nsco\n\n{expiry}\n\n\n{version}\n").as_bytes());
    let signature = BASE64_STANDARD.encode(mac.finalize().into_bytes());
    let signature = signature.replace('+', "%2B").replace('=', "%3D");
    format!("sv={version}&ss=b&srt=sco&sp={rights}&se={expiry}&sig={signature}")
}

mod long {
    use super::*;

    mod with_azurite {
        use super::*;

        #[tokio::test]
        async fn azure_authenticates_with_an_account_key_or_a_sas_token() {
            let broker = Broker::start().await;
            let (address, folder, key) = (
                address(),
                TempDir::new().unwrap(),
                BASE64_STANDARD.encode(KEY),
            );
            let installed = program("RIVVEN_AZURITE", "azurite");
            let mut command = Command::new(installed.join("node_modules/.bin/azurite-blob"));
            command
                .current_dir(&folder)
                .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{key}"))
                .args(["--disableTelemetry", "--inMemoryPersistence", "--silent"])
                .args(["--blobHost", &address.ip().to_string()])
                .args(["--blobPort", &address.port().to_string()]);
            let mut azurite = Process::start(command, Signal::KILL);
            let endpoint = format!("http://{address}/{ACCOUNT}");
            let created = until("Azurite", async || {
                azurite.assert_running();
                let container = format!("{endpoint}/lake?restype=container&{}", sas_token());
                client().put(container).send().await.ok()
            })
            .await;
            assert_eq!(created.status(), 201);

            broker.publish("t", 0, ["1", "2"]).await;
            let mut sinks = json!({});
            for (name, container, login, secret) in [
                ("key", "lake", "access_key", key.clone()),
                ("sas", "lake", "sas_token", format!("?{}", sas_token())),
                (
                    "wrong",
                    "lake",
                    "access_key",
                    BASE64_STANDARD.encode("wrong"),
                ),
                ("missing", "pond", "access_key", key.clone()),
            ] {
                let config = json!({
                    "container": container, "prefix": format!("{name} ä"), "flush_interval_secs": 0,
                    "azure": { "account": ACCOUNT, "endpoint": endpoint, login: secret },
                });
                sinks[name] = sink("azure", name, "t", &config);
            }
            let change = json!({
                "event_type": "insert", "stream": "shop.orders", "namespace": null,
                "timestamp": "2026-01-05T10:00:00Z", "data": { "id": "1" },
                "metadata": { "position": "1", "sequence": 0 },
            });
            broker.publish("cdc", 0, [change.to_string()]).await;
            sinks["tables"] = sink("azure", "tables", "cdc", &sinks["key"]["config"]);
            sinks["tables"]["config"]["layout"] = json!("tables");
            sinks["tables"]["config"]["prefix"] = json!("tables");
            let worker = Worker::start(&broker, json!({ "sinks": sinks }));
            for (name, error) in [("wrong", "403"), ("missing", "404")] {
                worker.assert_error(name, "unhealthy", error).await;
                assert_eq!(broker.committed(name, "t", 0).await, Some(0));
            }
            broker.drained("key", "t").await;
            broker.drained("sas", "t").await;
            broker.drained("tables", "cdc").await;

            let options = ClientOptions::new().with_allow_http(true);
            let store = MicrosoftAzureBuilder::new()
                .with_account(ACCOUNT)
                .with_access_key(&key)
                .with_container_name("lake")
                .with_endpoint(endpoint)
                .with_client_options(options.with_no_system_certificates(true))
                .build()
                .unwrap();
            let objects: Vec<_> = store.list(None).try_collect().await.unwrap();
            // The layout `tables` also needs listing, reading and conditional writes.
            let view = objects.last().unwrap().location.as_ref();
            assert_eq!(view, "tables/cdc/shop.orders/view.sql");
            assert_eq!(objects.len(), 8);
            for (object, name) in objects.iter().zip(["key", "sas"]) {
                assert!(
                    object
                        .location
                        .as_ref()
                        .starts_with(&format!("{name} ä/t/0-"))
                );
                let content = store.get(&object.location).await.unwrap();
                let content = content.bytes().await.unwrap();
                let lines = serde_json::Deserializer::from_slice(&content).into_iter::<Value>();
                let values: Vec<_> = lines.map(|line| line.unwrap()["value"].take()).collect();
                assert_eq!(values, [1, 2]);
            }
        }
    }
}
