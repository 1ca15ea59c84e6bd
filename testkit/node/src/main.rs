//! A node that runs pods as processes of the current user, for `cargo xtask demo --pods processes`.
//!
//! It stands in for the scheduler, the kubelet and the storage driver, and keeps its files in the
//! current folder. It runs brokers, their checks, workers and the load generator: there are no Services,
//! no DNS and no limits.

mod addresses;
mod container;
mod expansion;
mod pod;
mod volumes;

use std::collections::HashMap;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use clap::Parser;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{self, Pod};
use kube::api::PostParams;
use kube::core::NamespaceResourceScope;
use kube::runtime::watcher::{Config, Event};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;
use tokio::sync::watch;

/// The name of the only node.
const NODE: &str = "local";

#[derive(Parser)]
struct Settings {
    /// The name of the operator's image.
    #[arg(long)]
    operator_image: String,
    /// The folder that stands for that image.
    #[arg(long)]
    programs: PathBuf,
    /// Another image, and the program that stands for it.
    #[arg(long = "image", value_name = "NAME=PROGRAM", value_parser = Image::parse)]
    images: Vec<Image>,
}

#[derive(Clone)]
struct Image {
    name: String,
    program: PathBuf,
}

impl Image {
    fn parse(text: &str) -> Result<Self> {
        let (name, program) = text.split_once('=').context("= is missing")?;
        Ok(Self {
            name: name.to_owned(),
            program: program.into(),
        })
    }
}

struct Node {
    settings: Settings,
    client: Client,
}

impl Node {
    /// The API of a kind in the namespace of `pod`.
    fn api<K>(&self, pod: &Pod) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (settings, client) = (Settings::parse(), Client::try_default().await?);
    expansion::create_class(&client).await?;
    let node = serde_json::from_value(json!({
        "metadata": { "name": NODE },
        "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
    }))?;
    Api::<v1::Node>::all(client.clone())
        .create(&PostParams::default(), &node)
        .await?;
    tokio::spawn(expansion::run(client.clone()));
    run_pods(Arc::new(Node { settings, client })).await
}

/// Starts a task for each pod, and tells it when the pod is deleted.
async fn run_pods(node: Arc<Node>) -> Result<()> {
    let pods = Api::<Pod>::all(node.client.clone());
    let mut events = pin!(watcher(pods, Config::default()).default_backoff());
    let mut deletions = HashMap::new();
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Apply(pod) | Event::InitApply(pod)) => {
                let is_deleted = pod.metadata.deletion_timestamp.is_some();
                let deletion = deletions.entry(pod.uid()).or_insert_with(|| {
                    let (deletion, receiver) = watch::channel(false);
                    tokio::spawn(pod::run(Arc::clone(&node), pod, receiver));
                    deletion
                });
                deletion.send_replace(is_deleted);
            }
            Ok(Event::Delete(pod)) => drop(deletions.remove(&pod.uid())),
            // The watcher tries again after an error.
            Ok(Event::Init | Event::InitDone) | Err(_) => {}
        }
    }
    bail!("the watch of pods has ended")
}
