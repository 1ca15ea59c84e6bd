//! Conformance checks of the API server's rules for all kinds.

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt, pin_mut};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch,
    PatchParams, PostParams, Preconditions, PropagationPolicy, WatchEvent, WatchParams,
};
use kube::{Client, Error, ResourceExt};
use serde_json::{Value, json};

use super::{Writes, config, conflict, invalid, not_found, object, probe, probes, refused};

/// Name validation, server-set fields and rejected creations.
pub(super) async fn creation(client: &Client, namespace: &str) -> Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    let made = maps.post(&config("creation", "a")?).await?;
    ensure!(
        made.uid().is_some()
            && made.resource_version().is_some()
            && made.creation_timestamp().is_some()
    );
    ensure!(made.namespace().as_deref() == Some(namespace) && made.metadata.generation.is_none());
    refused(
        maps.post(&config("creation", "b")?).await,
        409,
        "AlreadyExists",
    )?;
    invalid(maps.post(&config("Not_A_Name", "b")?).await)?;
    invalid(maps.post(&config("label", "-not-a-label-")?).await)?;
    invalid(maps.post(&object(json!({ "metadata": {} }))?).await)?;
    let nameless = json!({ "metadata": { "generateName": "some-" } });
    let named = maps.post(&object(nameless)?).await?;
    ensure!(named.name_any().len() > "some-".len() && named.name_any().starts_with("some-"));
    let elsewhere: Api<ConfigMap> = Api::namespaced(client.clone(), "no-such-namespace");
    not_found(elsewhere.post(&config("creation", "a")?).await)?;
    not_found(maps.get("absent").await)?;
    let unknown =
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("no.such.group", "v1", "X"), "xs");
    let unknown: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &unknown);
    // The real server responds in plain text, so there is no `reason` field to compare.
    ensure!(
        matches!(unknown.list(&ListParams::default()).await, Err(Error::Api(status)) if status.code == 404)
    );
    let mut owned = config("owned", "a")?;
    owned.metadata.owner_references = Some(object(json!([
        { "apiVersion": "v1", "kind": "ConfigMap", "name": "creation", "uid": made.uid(), "controller": true },
        { "apiVersion": "v1", "kind": "ConfigMap", "name": "other", "uid": "x", "controller": true },
    ]))?);
    invalid(maps.post(&owned).await)
}

/// Checks that a dry run answers like the write, and stores nothing.
pub(super) async fn dry_runs(client: &Client, namespace: &str) -> Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    let dry = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    maps.create(&dry, &config("dry", "a")?).await?;
    not_found(maps.get("dry").await)?;

    let stored = maps.post(&config("dry", "a")?).await?;
    let edit = json!({ "data": { "k": "edited" } });
    let dry = PatchParams::default().dry_run();
    let answer = maps.patch("dry", &dry, &Patch::Merge(&edit)).await?;
    ensure!(json!(answer.data) == edit["data"]);
    ensure!(maps.get("dry").await? == stored, "a dry run was stored");
    Ok(())
}

/// Checks optimistic locking, `metadata.generation` and no-op writes.
pub(super) async fn updates(client: &Client, namespace: &str) -> Result<()> {
    let probes = probes(client, namespace);
    let first = probes.post(&probe("updates", 1)?).await?;
    ensure!(first.metadata.generation == Some(1));
    let mut next = first.clone();
    next.data["spec"]["size"] = 2.into();
    let second = probes.put("updates", &next).await?;
    ensure!(second.metadata.generation == Some(2) && second.uid() == first.uid());
    conflict(probes.put("updates", &next).await)?;
    let same = probes.put("updates", &second).await?;
    ensure!(
        same.resource_version() == second.resource_version(),
        "a write without effect made a version"
    );
    let mut labelled = second.clone();
    labelled.labels_mut().insert("a".into(), "b".into());
    let third = probes.put("updates", &labelled).await?;
    ensure!(
        third.metadata.generation == Some(2)
            && third.resource_version() != second.resource_version()
    );
    let mut foreign = third.clone();
    foreign.metadata.uid = Some("6f0b6c3c-0000-4000-8000-000000000000".into());
    conflict(probes.put("updates", &foreign).await)?;
    let mut blind = third.clone();
    blind.metadata.resource_version = None;
    invalid(probes.put("updates", &blind).await)?;
    let mut absent = probe("absent", 1)?;
    absent.metadata.resource_version = Some("1".into());
    not_found(probes.put("absent", &absent).await)?;
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    maps.post(&config("updates", "a")?).await?;
    maps.put("updates", &config("updates", "b")?)
        .await
        .context("built-in kinds take blind updates")?;
    Ok(())
}

/// Writing the spec leaves the status unchanged, and vice versa.
pub(super) async fn statuses(client: &Client, namespace: &str) -> Result<()> {
    let probes = probes(client, namespace);
    let mut given = probe("statuses", 1)?;
    given.data["status"] = json!({ "phase": "Invented" });
    let made = probes.post(&given).await?;
    let unseen = json!({ "observedGeneration": -1 });
    ensure!(
        made.data["status"] == unseen,
        "a status was created, or its default is missing: {:?}",
        made.data["status"]
    );
    ensure!(
        probes.get("statuses").await?.data["status"] == unseen,
        "the default is gone when it is read"
    );
    let mut seen = made.clone();
    seen.data["status"] = json!({ "phase": "Ready" });
    seen.data["spec"]["size"] = 9.into();
    seen.labels_mut().insert("a".into(), "b".into());
    let stated = probes
        .replace_status("statuses", &PostParams::default(), &seen)
        .await?;
    ensure!(stated.data["status"]["phase"] == "Ready" && stated.data["spec"]["size"] == 1);
    ensure!(stated.metadata.generation == Some(1) && !stated.labels().contains_key("a"));
    let mut changed = stated.clone();
    changed.data["spec"]["size"] = 2.into();
    changed.data["status"] = json!({ "phase": "Invented" });
    let kept = probes.put("statuses", &changed).await?;
    ensure!(kept.data["status"]["phase"] == "Ready" && kept.metadata.generation == Some(2));
    let patch = json!({ "status": { "phase": "Degraded" }, "spec": { "size": 7 } });
    let patched = probes.merge_status("statuses", &patch).await?;
    ensure!(patched.data["status"]["phase"] == "Degraded" && patched.data["spec"]["size"] == 2);
    conflict(
        probes
            .replace_status("statuses", &PostParams::default(), &seen)
            .await,
    )
}

/// Merge patches and JSON patches.
pub(super) async fn patches(client: &Client, namespace: &str) -> Result<()> {
    let probes = probes(client, namespace);
    let made = probes.post(&probe("patches", 1)?).await?;
    let params = PatchParams::default();
    let added = probes
        .merge("patches", &json!({ "spec": { "more": [1] } }))
        .await?;
    ensure!(
        added.data["spec"] == json!({ "size": 1, "more": [1] })
            && added.metadata.generation == Some(2)
    );
    let removed = probes
        .merge("patches", &json!({ "spec": { "more": null } }))
        .await?;
    ensure!(removed.data["spec"] == json!({ "size": 1 }));
    let stale = json!({ "metadata": { "resourceVersion": made.resource_version() }, "spec": { "size": 3 } });
    conflict(probes.merge("patches", &stale).await)?;
    let none = probes
        .merge("patches", &json!({ "spec": { "size": 1 } }))
        .await?;
    ensure!(none.resource_version() == removed.resource_version());
    let steps = |steps: Value| -> Result<Patch<DynamicObject>> { Ok(Patch::Json(object(steps)?)) };
    let good = steps(
        json!([{ "op": "test", "path": "/spec/size", "value": 1 }, { "op": "replace", "path": "/spec/size", "value": 4 }]),
    )?;
    ensure!(probes.patch("patches", &params, &good).await?.data["spec"]["size"] == 4);
    invalid(probes.patch("patches", &params, &good).await)?;
    not_found(probes.merge("absent", &json!({ "spec": {} })).await)?;
    let strategic = Patch::Strategic(json!({ "spec": { "size": 5 } }));
    refused(
        probes.patch("patches", &params, &strategic).await,
        415,
        "UnsupportedMediaType",
    )
}

/// Preconditions and finalizers.
pub(super) async fn deletion(client: &Client, namespace: &str) -> Result<()> {
    let probes = probes(client, namespace);
    let mut held = probe("deletion", 1)?;
    held.metadata.finalizers = Some(vec!["conformance.rivven.io/held".into()]);
    let made = probes.post(&held).await?;
    let wrong = |uid: Option<&str>, version: Option<&str>| {
        DeleteParams::default().preconditions(Preconditions {
            uid: uid.map(Into::into),
            resource_version: version.map(Into::into),
        })
    };
    let other = wrong(Some("6f0b6c3c-0000-4000-8000-000000000000"), None);
    conflict(probes.delete("deletion", &other).await)?;
    conflict(probes.delete("deletion", &wrong(None, Some("1"))).await)?;
    let right = wrong(made.uid().as_deref(), made.resource_version().as_deref());
    let marked = probes
        .delete("deletion", &right)
        .await?
        .left()
        .context("it was not kept for its finalizer")?;
    ensure!(marked.metadata.deletion_timestamp.is_some() && marked.metadata.generation == Some(2));
    let again = probes
        .remove("deletion")
        .await?
        .context("it was not kept")?;
    ensure!(
        again.resource_version() == marked.resource_version(),
        "a second deletion made a version"
    );
    let more = json!({ "metadata": { "finalizers": ["conformance.rivven.io/held", "conformance.rivven.io/new"] } });
    invalid(probes.merge("deletion", &more).await)?;
    let released = json!({ "metadata": { "finalizers": null } });
    probes.merge("deletion", &released).await?;
    not_found(probes.get("deletion").await)?;
    not_found(probes.remove("deletion").await)?;
    // Without a second finalizer, the garbage collector could free the name before it is checked.
    held.metadata.name = Some("orphaned".into());
    probes.post(&held).await?;
    let orphan = DeleteParams {
        propagation_policy: Some(PropagationPolicy::Orphan),
        ..DeleteParams::default()
    };
    let marked = probes.delete("orphaned", &orphan).await?.left();
    let marked = marked.context("it was not kept for its finalizers")?;
    ensure!(marked.finalizers().contains(&"orphan".to_owned()));
    refused(probes.post(&held).await, 409, "AlreadyExists")?;
    probes.merge("orphaned", &released).await?;
    Ok(())
}

pub(super) async fn lists(client: &Client, namespace: &str) -> Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    for (name, app) in [("list-a", "la"), ("list-b", "lb"), ("list-c", "lc")] {
        maps.post(&config(name, app)?).await?;
    }
    for (labels, found) in [
        ("app=la", vec!["list-a"]),
        ("app in (la, lb)", vec!["list-a", "list-b"]),
        ("app in (la,lb),app!=la", vec!["list-b"]),
        ("app notin (la,lb),app=lc", vec!["list-c"]),
        ("app=la,!other", vec!["list-a"]),
        ("app=la,other", vec![]),
    ] {
        let list = maps.list(&ListParams::default().labels(labels)).await?;
        let names: Vec<String> = list.iter().map(ResourceExt::name_any).collect();
        ensure!(names == found, "{labels}: {names:?}");
        ensure!(
            list.metadata
                .resource_version
                .is_some_and(|v| !v.is_empty())
        );
    }
    let one = maps
        .list(&ListParams::default().fields("metadata.name=list-b"))
        .await?;
    ensure!(one.items.len() == 1 && one.items[0].name_any() == "list-b");
    refused(
        maps.list(&ListParams::default().fields("data.k=v")).await,
        400,
        "BadRequest",
    )?;
    let slim = maps
        .list_metadata(&ListParams::default().labels("app=la"))
        .await?;
    ensure!(slim.items.len() == 1 && slim.items[0].name_any() == "list-a");
    Ok(())
}

/// Watches start at the requested version, apply the selector, and report a deletion with its version.
pub(super) async fn watches(client: &Client, namespace: &str) -> Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    let list = maps.list(&ListParams::default()).await?;
    let start = list.metadata.resource_version.context("no version")?;
    let params = WatchParams::default().labels("app=watched").timeout(20);
    let stream = maps.watch(&params, &start).await?.boxed();
    pin_mut!(stream);
    maps.post(&config("watch", "other")?).await?;
    let label = |app: &str| json!({ "metadata": { "labels": { "app": app } } });
    maps.merge("watch", &label("watched")).await?;
    maps.merge("watch", &json!({ "data": { "k": "w" } }))
        .await?;
    let away = maps.merge("watch", &label("other")).await?;
    maps.merge("watch", &label("watched")).await?;
    maps.remove("watch").await?;
    let mut seen = Vec::new();
    while seen.len() < 5 {
        match stream.try_next().await?.context("the watch ended early")? {
            WatchEvent::Added(o) => seen.push(("added", o)),
            WatchEvent::Modified(o) => seen.push(("modified", o)),
            WatchEvent::Deleted(o) => seen.push(("deleted", o)),
            WatchEvent::Bookmark(_) => {}
            WatchEvent::Error(e) => bail!("{e:?}"),
        }
    }
    let kinds: Vec<&str> = seen.iter().map(|(k, _)| *k).collect();
    ensure!(
        kinds == ["added", "modified", "deleted", "added", "deleted"],
        "{kinds:?}"
    );
    ensure!(
        seen[2].1.labels()["app"] == "watched",
        "an object that left the selector is shown as it was"
    );
    ensure!(seen[2].1.resource_version() == away.resource_version());
    let versions: Vec<u64> = seen
        .iter()
        .filter_map(|(_, o)| o.resource_version()?.parse().ok())
        .collect();
    ensure!(
        versions.is_sorted() && versions[4] > versions[3],
        "{versions:?}"
    );
    Ok(())
}
