//! The chart's admission policy limits the operator's token to the operator's own objects.

use anyhow::{Context, Result, ensure};
use http::{HeaderName, HeaderValue};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, Resource, ResourceExt};
use rivven_e2e::{Place, operator, variable, wait};
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// A client that impersonates the operator of a namespace.
async fn as_operator(place: &Place) -> Result<Client> {
    variable("KUBECONFIG")?;
    let namespace = &place.operator()?.namespace;
    let user = format!("system:serviceaccount:{namespace}:{}", operator::RELEASE);
    let mut config = kube::Config::infer().await?;
    config.headers.push((
        HeaderName::from_static("impersonate-user"),
        HeaderValue::from_str(&user)?,
    ));
    Ok(Client::try_from(config)?)
}

/// The admission policy's message if it refused the request, or else an empty string.
fn refusal<T>(answer: Result<T, kube::Error>) -> Result<String> {
    match answer {
        Ok(_) => Ok(String::new()),
        Err(kube::Error::Api(status)) if status.message.contains("ValidatingAdmissionPolicy") => {
            Ok(status.message)
        }
        Err(error) => Err(error.into()),
    }
}

fn made<K: DeserializeOwned>(object: Value) -> Result<K> {
    Ok(serde_json::from_value(object)?)
}

async fn create<K>(api: &Api<K>, object: Value) -> Result<K>
where
    K: Clone + std::fmt::Debug + Serialize + DeserializeOwned,
{
    Ok(api.create(&PostParams::default(), &made(object)?).await?)
}

/// Tries to give restored Secrets the owner of `owned`.
async fn adopts_only_the_secrets_of_its_ca(
    place: &Place,
    secrets: &Api<Secret>,
    owned: &ConfigMap,
) -> Result<()> {
    let labels =
        json!({ "app.kubernetes.io/managed-by": "rivven-operator", "rivven.io/cluster": "x" });
    for (name, is_allowed) in [
        ("rivven-x-generated-ca", true),
        ("rivven-x-generated-tls", true),
        ("rivven-x-y-generated-ca", false),
        ("rivven-x-tls", false),
    ] {
        let restored = json!({ "metadata": { "name": name, "labels": labels } });
        let mut secret = create(&place.api::<Secret>(), restored).await?;
        secret.metadata.owner_references = Some(owned.owner_references().to_vec());
        let refused = refusal(secrets.replace(name, &PostParams::default(), &secret).await)?;
        ensure!(refused.is_empty() == is_allowed, "{name}: {refused}");
    }
    Ok(())
}

#[tokio::test]
async fn the_operator_service_account_can_write_only_objects_that_it_owns() -> Result<()> {
    let place = Place::new("own").await?;
    place.ready_cluster("x").await?;
    place.secret("password", &[("password", "secret")]).await?;
    let settings = json!({ "metadata": { "name": "settings" }, "data": { "a": "1" } });
    let mut map = create(&place.api::<ConfigMap>(), settings).await?;
    let ports = json!({ "ports": [{ "port": 80 }] });
    let service = json!({ "metadata": { "name": "shop" }, "spec": ports });
    create(&place.api::<Service>(), service).await?;

    let (client, namespace) = (as_operator(&place).await?, &place.namespace);
    let post = PostParams::default();
    let maps = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    map.data = Some([("a".to_owned(), "2".to_owned())].into());
    let refused = refusal(maps.replace("settings", &post, &map).await)?;
    ensure!(refused.contains("only objects that"), "altered: {refused}");
    let another = made(json!({ "metadata": { "name": "another" } }))?;
    let refused = refusal(maps.create(&post, &another).await)?;
    ensure!(refused.contains("only objects that"), "created: {refused}");
    let own = maps.get("rivven-x-config").await?;
    refusal(maps.replace(&own.name_any(), &post, &own).await)
        .and_then(|refused| ensure_allowed(&refused))?;

    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let secret = secrets.get("password").await?;
    let refused = refusal(secrets.replace("password", &post, &secret).await)?;
    ensure!(refused.contains("only objects that"), "altered: {refused}");

    adopts_only_the_secrets_of_its_ca(&place, &secrets, &own).await?;

    let delete = DeleteParams::default().dry_run();
    let services = Api::<Service>::namespaced(client.clone(), namespace);
    let refused = refusal(services.delete("shop", &delete).await)?;
    ensure!(refused.contains("only objects that"), "deleted: {refused}");
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    let refused = refusal(claims.delete("data-rivven-x-0", &delete).await)?;
    ensure_allowed(&refused)?;
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let refused = refusal(pods.delete("rivven-x-0", &delete).await)?;
    ensure_allowed(&refused)?;
    for (is_allowed, patch) in [
        (
            true,
            json!({ "metadata": { "annotations": { "rivven.io/access-refreshed-at": "now" } } }),
        ),
        (
            false,
            json!({ "metadata": { "annotations": { "rivven.io/replayed-lsn": null } } }),
        ),
        (
            false,
            json!({ "metadata": { "annotations": { "a": "b" } } }),
        ),
        (false, json!({ "metadata": { "labels": { "a": "b" } } })),
        (false, json!({ "spec": { "activeDeadlineSeconds": 1 } })),
    ] {
        let dry_run = PatchParams::default().dry_run();
        let refused = refusal(
            pods.patch("rivven-x-0", &dry_run, &Patch::Merge(&patch))
                .await,
        )?;
        ensure!(refused.is_empty() == is_allowed, "{patch}: {refused}");
    }

    let clusters = Api::<RivvenCluster>::namespaced(client, namespace);
    let change = |patch: Value| {
        let (clusters, params) = (clusters.clone(), PatchParams::default());
        async move { refusal(clusters.patch("x", &params, &Patch::Merge(patch)).await) }
    };
    let refused = change(json!({ "spec": { "storage": { "size": "1Gi" } } })).await?;
    ensure!(refused.contains("not their spec"), "changed: {refused}");
    let note = json!({ "metadata": { "annotations": { "rivven.io/moves": null } } });
    ensure_allowed(&change(note).await?)?;

    // Deleting the cluster deletes everything that the operator created.
    place.delete::<RivvenCluster>("x").await?;
    wait::until("the ConfigMap gone", || async {
        let map = place.find::<ConfigMap>("rivven-x-config").await?;
        Ok(map.is_none().then_some(()))
    })
    .await?;
    let map = place.get::<ConfigMap>("settings").await?;
    let data = map.data.context("it had data")?;
    ensure!(data["a"] == "1", "{data:?}");
    place.done().await
}

#[tokio::test]
async fn the_operator_may_vouch_for_a_backup_correct_it_and_suspend_it() -> Result<()> {
    let place = Place::with_operator(
        "vouch",
        &[
            "admissionPolicy.strict=true",
            "allowed.annotations={team/*}",
        ],
    )
    .await?;
    place.ready_cluster("x").await?;
    place.backup("x").await?;
    let exists = |it: Option<CronJob>| it.map(drop);
    wait::watched(
        "the schedule",
        &place.api(),
        "rivven-backup-quickstart",
        exists,
    )
    .await?;
    let edit = async |spec: Value| {
        place
            .patch::<RivvenBackup>("quickstart", json!({ "spec": spec }))
            .await
    };
    edit(json!({ "nodeSelector": { "pool": "misspelled" } })).await?;
    let is_wrong = |it: Option<CronJob>| json!(it).to_string().contains("misspelled").then_some(());
    wait::watched(
        "the mistake",
        &place.api(),
        "rivven-backup-quickstart",
        is_wrong,
    )
    .await?;
    place
        .shell("kubectl create job waits --from=cronjob/rivven-backup-quickstart")
        .await?;

    edit(json!({ "nodeSelector": null, "continuous": { "intervalSeconds": 1 } })).await?;
    place.gone::<Job>("waits").await?;
    wait::until("the repeated run", || async {
        let mut jobs = place.list::<Job>().await?;
        jobs.retain(|it| it.name_any().starts_with("rivven-backup-quickstart-"));
        Ok(jobs.into_iter().find_map(|it| it.status?.completion_time))
    })
    .await?;
    wait::until("the continuous backup", || async {
        let status = place
            .http("deployment/rivven-backup-quickstart", 9191, "/")
            .await;
        let status: Value = status.unwrap_or_default().parse().unwrap_or_default();
        Ok(status["recoverableUntil"].as_str().map(drop))
    })
    .await?;

    edit(json!({ "suspend": true, "destination": { "secretName": "misspelled" } })).await?;
    let is_stopped = |it: Option<Deployment>| (it?.spec?.replicas == Some(0)).then_some(());
    wait::watched(
        "the suspension",
        &place.api(),
        "rivven-backup-quickstart",
        is_stopped,
    )
    .await?;
    place.done().await
}

fn ensure_allowed(refused: &str) -> Result<()> {
    ensure!(refused.is_empty(), "its own: {refused}");
    Ok(())
}

#[tokio::test]
async fn a_forged_owner_reference_grants_no_token_and_no_node_access() -> Result<()> {
    let values = [
        "admissionPolicy.strict=true",
        "allowed.annotations={team/*}",
    ];
    let place = Place::with_operator("owner", &values).await?;
    let client = as_operator(&place).await?;
    let dry = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let owner = json!({ "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "name": "x", "uid": "made-up", "controller": true });
    let metadata = json!({ "name": "rivven-x", "ownerReferences": [owner], "annotations": { "kubernetes.io/service-account.name": "default" } });
    let jobs = Api::<Job>::namespaced(client.clone(), &place.namespace);
    let answer = async |part: &str, field: &str, value: Value| {
        let mut template = json!({ "spec": { "restartPolicy": "Never", "automountServiceAccountToken": false, "containers": [{ "name": "c", "image": "i" }] } });
        template[part][field] = value;
        refusal(
            jobs.create(
                &dry,
                &made(json!({ "metadata": metadata, "spec": { "template": template } }))?,
            )
            .await,
        )
    };
    wait::until("the policy in force", || async {
        let refused = answer("metadata", "annotations", json!({ "cloud/role": "a" })).await?;
        Ok(refused.contains("allowed.annotations").then_some(()))
    })
    .await?;
    ensure_allowed(&answer("metadata", "annotations", json!({ "team/name": "a" })).await?)?;
    for (field, value) in [
        ("automountServiceAccountToken", Value::Null),
        ("hostNetwork", json!(true)),
        ("hostPID", json!(true)),
        (
            "volumes",
            json!([{ "name": "v", "hostPath": { "path": "/" } }]),
        ),
        (
            "volumes",
            json!([{ "name": "v", "projected": { "sources": [{ "serviceAccountToken": { "path": "t" } }] } }]),
        ),
        (
            "initContainers",
            json!([{ "name": "i", "image": "i", "securityContext": { "capabilities": { "add": ["SYS_ADMIN"] } } }]),
        ),
    ] {
        let refused = answer("spec", field, value).await?;
        ensure!(refused.contains("only pods without"), "{field}: {refused}");
    }
    // Of the Jobs that it has not created, it may delete only the scheduled runs of a backup.
    for (name, is_allowed) in [("rivven-backup-b", true), ("reports", false)] {
        let spec = json!({ "suspend": true, "template": { "spec": { "restartPolicy": "Never", "containers": [{ "name": "c", "image": "localhost/none" }] } } });
        let schedule =
            json!({ "schedule": "0 0 * * *", "suspend": true, "jobTemplate": { "spec": spec } });
        let owner = create(
            &place.api::<CronJob>(),
            json!({ "metadata": { "name": name }, "spec": schedule }),
        )
        .await?;
        let metadata = json!({ "name": name, "labels": { "rivven.io/backup": "b" }, "ownerReferences": [owner.controller_owner_ref(&())] });
        create(
            &place.api::<Job>(),
            json!({ "metadata": metadata, "spec": spec }),
        )
        .await?;
        let refused = refusal(jobs.delete(name, &DeleteParams::default().dry_run()).await)?;
        ensure!(refused.is_empty() == is_allowed, "{name}: {refused}");
    }
    let token =
        made(json!({ "metadata": metadata, "type": "kubernetes.io/service-account-token" }))?;
    let refused = refusal(
        Api::<Secret>::namespaced(client, &place.namespace)
            .create(&dry, &token)
            .await,
    )?;
    ensure!(refused.contains("type Opaque"), "{refused}");

    let notes = operator::helm(&[
        "get",
        "notes",
        operator::RELEASE,
        "--namespace",
        &place.operator()?.namespace,
    ])
    .await?;
    ensure!(
        notes.contains("Every pod can read the operator's metrics"),
        "{notes}"
    );
    place.done().await
}
