//! Two teams share a broker. Each has only the role `edit` in its own namespace, which enforces restricted pods.

use anyhow::{Result, ensure};
use k8s_openapi::api::batch::v1::Job;
use rivven_e2e::commands::blocks;
use rivven_e2e::{Place, wait};
use rivven_operator::api::Phase;
use serde_json::json;

const PAGE: &str = "docs/run/teams.md";

/// Prints the chart's roles under names of this test, because a test's own operator is installed without them.
const ROLES: &str = r#""$RIVVEN_E2E_HELM" template charts/rivven-operator --show-only templates/roles.yaml |
    sed "s/^  name: rivven-/  name: $NAMESPACE-/""#;

struct Guest(Place);

impl Guest {
    async fn new(name: &str) -> Result<Self> {
        let place = Place::bare(name, "restricted").await?;
        let binding = r#"kubectl create rolebinding team --clusterrole=edit --user="$NAMESPACE""#;
        place.shell(binding).await?;
        Ok(Self(place))
    }

    /// Runs commands with the team's own identity. `billing` stands for its namespace, as in the manual.
    async fn shell(&self, commands: &str) -> Result<String> {
        const AS_TEAM: &str =
            r#"team() { command=$1; shift; kubectl "$command" --as "$NAMESPACE" "$@"; }"#;
        let commands = commands
            .replace("kubectl ", "team ")
            .replace("billing", &self.0.namespace);
        self.0.shell(&format!("{AS_TEAM}\n{commands}")).await
    }

    async fn prints(&self, commands: &str, part: &str) -> Result<String> {
        let printed = self.shell(commands).await?;
        let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(
            words.contains(&part.replace("billing", &self.0.namespace)),
            "{commands}: {printed}"
        );
        Ok(printed)
    }

    /// Creates the team's objects and uses them, as the manual says.
    async fn onboard(&self, owner: &Place) -> Result<String> {
        wait::until("the aggregation of the chart's roles", || async {
            let check =
                "kubectl auth can-i create rivvenusers && kubectl auth can-i watch rivvenusers";
            Ok(self.shell(check).await.ok())
        })
        .await?;
        let [create, work] = blocks(PAGE, "Work as a guest")?;
        self.shell(&create.replace(
            "namespace: brokers",
            &format!("namespace: {}", owner.namespace),
        ))
        .await?;
        self.shell(&work).await
    }

    /// Follows the manual. Only the owner's operator removes the finalizers of the guest's objects.
    async fn leave(&self, owner: &Place) -> Result<()> {
        let [of_team, of_owner] = blocks(PAGE, "A team leaves")?;
        self.shell(&of_team).await?;
        let namespace = &self.0.namespace;
        let of_owner = of_owner
            .replace("billing", namespace)
            .replace(" -n brokers", "");
        owner.shell(&of_owner).await?;
        let spec = owner
            .shell("kubectl get rivvencluster shared -o jsonpath={.spec}")
            .await?;
        ensure!(!spec.contains(namespace), "{spec}");
        Ok(())
    }

    async fn has_no_forwarder(&self) -> Result<()> {
        wait::until("the end of the forwarders", || async {
            let jobs = self
                .0
                .select::<Job>("app.kubernetes.io/name=rivven-forwarder")
                .await?;
            Ok(jobs.is_empty().then_some(()))
        })
        .await
    }
}

/// One guest writes until it is refused, and asks for more partitions, while the other goes on.
async fn exhaust_quota(owner: &Place, greedy: &Guest, quiet: &Guest) -> Result<()> {
    let quota = json!({ "produceBytesPerSecond": "1Mi", "partitions": 2, "storageBytes": "1Mi" });
    let patch = json!({ "spec": { "namespaceQuotas": { &greedy.0.namespace: quota } } });
    owner
        .shell(&format!(
            "kubectl patch rivvencluster shared --type=merge -p '{patch}'"
        ))
        .await?;
    let flood = r"kubectl wait rivvenuser/app --for=jsonpath={.status.namespaceQuota.produceBytesPerSecond}=1048576 --timeout=2m
        head -c 8000000 /dev/zero | tr '\0' x | fold -w 100000 | kubectl rivven produce billing.invoices || true";
    let meanwhile = "seq 101 120 | kubectl rivven produce billing.invoices";
    tokio::try_join!(
        greedy.prints(flood, "QUOTA_EXCEEDED"),
        quiet.shell(meanwhile)
    )?;
    let reported = "kubectl wait rivvenuser/app --for=condition=RecordsAccepted=False --timeout=2m; ! kubectl rivven status";
    let status = greedy
        .prints(reported, "have reached the quota of 1048576 storageBytes")
        .await?;
    ensure!(!status.contains(&quiet.0.namespace), "{status}");
    let grow = r#"kubectl patch rivventopic invoices --type=merge -p '{"spec":{"partitions":3}}'
        kubectl wait rivventopic/invoices --for=jsonpath={.status.reason}=BrokerRefused --timeout=1m
        kubectl get rivventopics -o wide
        kubectl patch rivventopic invoices --type=merge -p '{"spec":{"partitions":1}}'"#;
    let printed = greedy.prints(grow, "billing.invoices").await?;
    ensure!(printed.contains("would exceed its quota of 2"), "{printed}");
    let read = "echo 121 | kubectl rivven produce billing.invoices; kubectl rivven consume billing.invoices | cut -c1-20";
    let records: Vec<_> = (101..=121).map(|it| it.to_string()).collect();
    let printed = quiet.shell(read).await?;
    ensure!(records.iter().all(|it| printed.contains(it)), "{printed}");
    Ok(())
}

#[tokio::test]
async fn each_guest_serves_itself_and_sees_nothing_of_the_other() -> Result<()> {
    let (first, second) = (Guest::new("first").await?, Guest::new("second").await?);
    let guests = [first.0.namespace.as_str(), second.0.namespace.as_str()];
    let owner = Place::with_guests("brokers", &guests, &[]).await?;
    owner
        .shell(&format!("{ROLES} | kubectl create -f -"))
        .await?;
    let spec = json!({
        "allowedNamespaces": guests,
        "namespaceQuotas": { "*": { "produceBytesPerSecond": "64Ki", "partitions": 2, "storageBytes": "1Mi" } },
        "config": { "logSegmentBytes": 1_048_576 },
        "tls": { "enabled": true },
        "auth": { "enabled": true, "mechanism": "scram" },
    });
    owner.cluster("shared", spec).await?;
    owner.cluster_is("shared", Phase::Ready).await?;
    let printed = tokio::try_join!(first.onboard(&owner), second.onboard(&owner))?;
    for (guest, printed, other) in [(&first, printed.0, &second), (&second, printed.1, &first)] {
        let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        let own = &guest.0.namespace;
        for part in [
            format!("Read, Write topic:{own}.invoices"),
            "Namespace produces up to 64.0Ki/s".to_owned(),
            format!("{own}.invoices 1 1 unknown 7d invoices"),
            format!("{own}.app {own}.invoices 0 0 1 1 0"),
            "19.90".to_owned(),
        ] {
            ensure!(words.contains(&part), "{part} is not in {printed}");
        }
        ensure!(!printed.contains(&other.0.namespace), "{printed}");
        guest.has_no_forwarder().await?;
    }

    let (other, home) = (&second.0.namespace, &owner.namespace);
    for (command, error) in [
        (
            format!("rivven consume {other}.invoices"),
            "on which this user has a right; there is billing.invoices",
        ),
        (
            format!("rivven groups {other}.app"),
            "on which this user has a right; there is billing.app",
        ),
        (
            "rivven top".to_owned(),
            "This command needs permissions in the cluster's namespace",
        ),
        (
            format!("port-forward -n {home} pod/rivven-shared-0 9092"),
            "forbidden",
        ),
    ] {
        first.prints(&format!("! kubectl {command}"), error).await?;
    }

    let sink = json!({ "name": "out", "connector": "stdout", "topics": ["billing.invoices"], "consumerGroup": "billing.app" });
    let connect = json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenConnect", "metadata": { "name": "p" },
        "spec": { "clusterRef": { "name": "shared", "namespace": home }, "sinks": [sink] },
    });
    let rewind = format!(
        "kubectl apply -f - <<<'{connect}'; ! kubectl rivven rewind billing.app --to start --yes"
    );
    first.prints(&rewind, "scale rivvenconnect p").await?;

    // Ten seconds' allowance, for which the next record waits. One command sends both, because a second forwarder can
    // take longer than that to start. The pause in its input ends the first batch.
    second
        .shell("{ head -c 655360 /dev/zero | tr '\\0' x; echo; sleep 1; echo x; } | kubectl rivven produce billing.invoices")
        .await?;
    let metrics = owner.http("pod/rivven-shared-0", 9090, "/metrics").await?;
    let delay = format!(
        r#"rivven_proxy_quota_delay_seconds_total{{user="{other}.app",direction="produce"}}"#
    );
    ensure!(metrics.contains(&delay), "{metrics}");

    let killed = r#"exec 3< <(exec "$RIVVEN_E2E_PLUGIN" -n "$NAMESPACE" --as "$NAMESPACE" consume billing.invoices -f)
        read -r <&3; kill -9 $!; kubectl get jobs"#;
    second.prints(killed, "rivven-forwarder-").await?;
    second.has_no_forwarder().await?;
    Box::pin(exhaust_quota(&owner, &first, &second)).await?;
    for guest in [&first, &second] {
        Box::pin(guest.leave(&owner)).await?;
    }
    owner
        .shell(&format!("{ROLES} | kubectl delete -f -"))
        .await?;
    for place in [owner, first.0, second.0] {
        place.done().await?;
    }
    Ok(())
}
