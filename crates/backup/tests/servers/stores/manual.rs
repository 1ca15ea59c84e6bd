//! `docs/protect/stores.md` as it is written, and the variations that it names.

use chrono::Utc;
use rivven_backup::format::point::Groups;
use rivven_backup::maintain::verify::verify;

use super::cloud::Conditions;
use super::identity::CLIENT;
use super::isolation::isolated;
use super::keys::google_key_file;
use super::pod::{AWS, AZURE, COMPATIBLE, GOOGLE, IRSA, PAGE, Pod, block, broker};
use crate::bucket::SECRET;
use crate::made::{add_with_groups, noise, orders, records};

#[test]
fn every_destination_of_the_page_works() {
    isolated(async || {
        let broker = broker().await;
        let headings = PAGE
            .lines()
            .filter_map(|line| Some(line.split_once("## ")?.1));
        let headings: Vec<_> = headings
            .filter(|heading| !block(heading, "yaml").is_empty())
            .collect();
        // The page begins with a whole manifest.
        assert_eq!(headings.len() + 1, PAGE.matches("```yaml").count());
        for heading in headings {
            println!("{heading}");
            Pod::new(heading).await.run_commands(&broker).await;
        }
    });
}

#[test]
fn other_logins_and_settings_work() {
    isolated(async || {
        let broker = broker().await;
        for (heading, variables) in [
            (
                IRSA,
                "AWS_ROLE_ARN AWS_WEB_IDENTITY_TOKEN_FILE AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token AWS_CONTAINER_CREDENTIALS_FULL_URI=http://HOST/v1/credentials",
            ),
            (
                AWS,
                "AWS_CHECKSUM_ALGORITHM=sha256 AWS_CONDITIONAL_PUT=disabled",
            ),
            (
                AWS,
                "AWS_UNSIGNED_PAYLOAD=true AWS_ENDPOINT_URL=http://HOST AWS_ALLOW_HTTP=true AWS_TIMEOUT=10m",
            ),
            (
                AZURE,
                &format!("AZURE_STORAGE_ACCOUNT_KEY AZURE_STORAGE_KEY={SECRET}"),
            ),
            (
                AZURE,
                &format!("AZURE_STORAGE_ACCOUNT_KEY AZURE_STORAGE_SAS_TOKEN=?sp=rwdl&sig={SECRET}"),
            ),
            (
                AZURE,
                &format!(
                    "AZURE_STORAGE_ACCOUNT_KEY AZURE_CLIENT_ID={CLIENT} AZURE_TENANT_ID=tenant AZURE_CLIENT_SECRET={SECRET}"
                ),
            ),
        ] {
            let mut pod = Pod::new(heading).await;
            pod.set(&variables.replace("HOST", &pod.cloud.http));
            pod.run_commands(&broker).await;
        }
        for name in [
            "GOOGLE_SERVICE_ACCOUNT_KEY",
            "GOOGLE_APPLICATION_CREDENTIALS",
        ] {
            let mut pod = Pod::new(GOOGLE).await;
            pod.set("GOOGLE_APPLICATION_CREDENTIALS");
            pod.variables.insert(name.to_owned(), google_key_file());
            pod.list().await.unwrap();
        }
    });
}

#[test]
fn no_store_overwrites_a_restore_point() {
    isolated(async || {
        for (heading, conditions) in [
            (COMPATIBLE, Conditions::Refused(501)),
            (COMPATIBLE, Conditions::Refused(400)),
            (COMPATIBLE, Conditions::Ignored),
            (AWS, Conditions::Checked),
            (GOOGLE, Conditions::Checked),
            (AZURE, Conditions::Checked),
        ] {
            let pod = Pod::new(heading).await;
            pod.add_authority();
            pod.cloud.state().conditions = conditions;
            let (archive, time) = (pod.open().unwrap(), Utc::now());
            let add = async |records: Vec<_>| {
                add_with_groups(&archive, &orders(records), Groups::new(), 100, time).await
            };
            // Large enough for the client with the longer timeout.
            add((0..60).map(noise).collect()).await;
            if matches!(conditions, Conditions::Checked) {
                tokio::join!(add(records(0..1)), add(records(0..2)));
            } else {
                add(records(0..1)).await;
                add(records(0..2)).await;
            }
            assert_eq!(verify(&archive, None).await.unwrap().whole.len(), 3);
        }
    });
}

#[test]
fn a_store_without_conditional_writes_works() {
    isolated(async || {
        let pod = Pod::new(COMPATIBLE).await;
        pod.cloud.state().conditions = Conditions::Refused(501);
        pod.run_commands(&broker().await).await;
    });
}

#[test]
fn keys_that_may_not_delete_only_fail_to_prune() {
    isolated(async || {
        let broker = broker().await;
        for (heading, code) in [
            (AWS, "AccessDenied"),
            (GOOGLE, "AccessDenied"),
            (AZURE, "AuthorizationPermissionMismatch"),
        ] {
            let pod = Pod::new(heading).await;
            pod.cloud.state().no_delete = true;
            let printed = pod.try_commands(&broker).await.unwrap_err();
            let expected = block("Errors and timeouts", "text").replace("AccessDenied", code);
            assert!(printed.contains(expected.trim()), "{printed}");
            let create = format!(
                "rivven-backup create --broker {} --output MY_URL --keep-last 1 -o json",
                broker.address
            );
            let result: serde_json::Value = pod.shell(&create).await.unwrap().parse().unwrap();
            assert!(result["notPruned"].to_string().contains(code), "{result}");
        }
    });
}
