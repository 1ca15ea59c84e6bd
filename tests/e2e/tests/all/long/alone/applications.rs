//! The manual's pod runs the manual's Python program. These tests request much of the node's processors.

use std::fs;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use rivven_e2e::commands::{blocks, script};
use rivven_e2e::{Place, operator, wait};
use rivven_test_support::process::program;
use serde_json::{Value, json};

use crate::long::pipeline::lake;

const PAGE: &str = "docs/run/applications.md";
const READY: &str = "kubectl wait rivven --all --for=condition=Ready --timeout=6m
    kubectl wait rivventopic --all --for=condition=AclsApplied --timeout=3m";
const PRODUCE: &str = "asyncio.run(produce(sys.argv[1]))";
/// The program has no connection when its pod begins to stop, and needs a while to finish.
const UNTIL_STOPPED: &str = "import signal, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print('waiting', flush=True)
signal.sigwait([signal.SIGTERM])
time.sleep(3)";

/// Loads the image `localhost/billing:TAG` with a Python program. Like Python's own images, it runs as root.
async fn load_image(tag: &str, source: &str) -> Result<()> {
    let python = program("RIVVEN_PYTHON_CLIENT", "python-client/bin/python");
    let modules = python.with_file_name("../lib/python3.12");
    let main = tempfile::NamedTempFile::new()?;
    fs::write(&main, format!("#!/python/bin/python\n{source}\n"))?;
    let mut arguments = vec![
        format!("localhost/billing:{tag}"),
        "/main.py".to_owned(),
        "0".to_owned(),
        format!("{}=/main.py", main.path().display()),
        format!("{}=/python/bin/python", python.display()),
        format!("{}=/python/lib/python3.12", modules.display()),
    ];
    // The script adds the shared libraries only of the files that are named.
    for entry in fs::read_dir(modules.join("site-packages/rivven"))? {
        let entry = entry?;
        arguments.push(format!(
            "{}=/python/lib/python3.12/site-packages/rivven/{}",
            entry.path().display(),
            entry.file_name().display()
        ));
    }
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    script("image.sh", &arguments).await.map(drop)
}

/// Returns the manual's Deployment. Only the placeholders of its images are replaced.
fn deployment(tag: &str) -> Result<Value> {
    let [manifest, _] = blocks(PAGE, "Connect")?;
    let mut deployment: Value = serde_saphyr::from_str(&manifest)?;
    let pod = &mut deployment["spec"]["template"]["spec"];
    pod["initContainers"][0]["image"] = json!("localhost/rivven-operator:dev");
    pod["containers"][0]["image"] = json!(format!("localhost/billing:{tag}"));
    Ok(deployment)
}

async fn apply(place: &Place, manifest: impl std::fmt::Display) -> Result<()> {
    let command = format!("kubectl apply -f - <<'END'\n{manifest}\nEND");
    place.shell(&command).await.map(drop)
}

/// Waits for the Deployment, and for this text from its default container.
async fn prints(place: &Place, text: &str) -> Result<()> {
    place
        .shell("kubectl rollout status deployment/billing --timeout=3m")
        .await?;
    wait::until(&format!("the output {text}"), || async {
        let log = place.shell("kubectl logs deployment/billing").await?;
        ensure!(!log.contains("Traceback"), "{log}");
        Ok(log.lines().any(|line| line == text).then_some(()))
    })
    .await
}

mod with_python_client {
    use super::*;

    #[tokio::test]
    async fn the_manuals_pod_runs_as_a_deployment_and_as_a_job() -> Result<()> {
        const STOP: &str = "kubectl delete deployment/billing --cascade=foreground --timeout=3m";
        operator::ensure(&[]).await?;
        let place = Place::alone("application").await?;
        place
            .shell("kubectl apply -f deploy/samples/logins.yaml")
            .await?;
        let [user_and_topic, _] = blocks(PAGE, "Create a login")?;
        apply(&place, user_and_topic).await?;
        let [source] = blocks(PAGE, "Python")?;
        let (functions, _) = source.split_once(PRODUCE).context("the call of produce")?;
        load_image("manual", &source).await?;
        // The client's threads can abort Python's own exit.
        load_image(
            "job",
            &format!("{functions}{PRODUCE}\nimport os\nos._exit(0)"),
        )
        .await?;
        load_image("last", &format!("{functions}{UNTIL_STOPPED}\n{PRODUCE}")).await?;
        place.shell(READY).await?;
        place.shell("kubectl create quota all --hard=requests.cpu=9,requests.memory=9Gi,limits.cpu=9,limits.memory=9Gi
            kubectl wait quota/all --for=jsonpath='{.status.used}' --timeout=3m").await?;

        apply(&place, deployment("missing")?).await?;
        wait::until("the pod", || async {
            Ok(place.select::<Pod>("app=billing").await?.pop())
        })
        .await?;
        let [_, try_login] = blocks(PAGE, "Connect")?;
        place.shell(&try_login).await?;
        place.shell(STOP).await?;
        for (tag, output) in [("manual", "paid"), ("last", "waiting")] {
            apply(&place, deployment(tag)?).await?;
            prints(&place, output).await?;
            place.shell(STOP).await?;
        }

        let mut template = deployment("job")?["spec"]["template"].take();
        template["spec"]["restartPolicy"] = json!("Never");
        let spec = json!({ "backoffLimit": 0, "template": template });
        let job = json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": "billing" }, "spec": spec });
        apply(&place, job).await?;
        place
            .shell("kubectl wait job/billing --for=condition=Complete --timeout=3m")
            .await?;
        let records = place
            .shell("kubectl rivven consume orders --cluster shop -u billing")
            .await?;
        ensure!(
            records.matches("paid").count() == 3,
            "each program writes one record: {records}"
        );
        place.done().await
    }

    #[tokio::test]
    async fn the_recommended_sample_passes_the_check_and_serves_the_manuals_application()
    -> Result<()> {
        operator::ensure(&[]).await?;
        let (place, minio) = (Place::alone("recommended").await?, lake(&["s3"]).await?);
        let credentials = [
            ("AWS_ENDPOINT_URL", minio.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "lake-user"),
            ("AWS_SECRET_ACCESS_KEY", "lake-secret"),
        ];
        place.secret("main-backup", &credentials).await?;
        let sample = include_str!("../../../../../../deploy/samples/recommended.yaml");
        apply(
            &place,
            sample.replace("BUCKET", &format!("data-lake/{}", place.namespace)),
        )
        .await?;
        let [source] = blocks(PAGE, "Python")?;
        load_image("manual", &source).await?;
        place.shell(READY).await?;
        let manifest = deployment("manual")?.to_string();
        apply(
            &place,
            manifest.replace("rivven-billing-user", "rivven-main-billing-user"),
        )
        .await?;
        prints(&place, "paid").await?;
        let read = "kubectl rivven top && kubectl rivven groups && kubectl rivven consume orders";
        let printed = place.shell(read).await?;
        ensure!(printed.contains("paid"), "{printed}");

        wait::until("a prepared rebuild", || async {
            let conditions = place.status("main").await?.conditions;
            Ok((!conditions.iter().any(|it| it.type_.starts_with("Rebuild"))).then_some(()))
        })
        .await?;
        place
            .shell("kubectl wait rivvencluster/main --for=condition=RetentionEnforced --timeout=3m")
            .await?;
        let checked = place.shell("kubectl rivven check main").await?;
        println!("{checked}");
        for part in [" 0 open", "[x] Volumes outlive", "[x] Backups succeed"] {
            ensure!(checked.contains(part), "{checked}");
        }
        let release = r#"volume=$(kubectl get pvc data-rivven-main-0 -o 'jsonpath={.spec.volumeName}')
            kubectl patch pv "$volume" -p '{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}'"#;
        place.shell(release).await?;
        place.done().await
    }
}
