//! Mistakes in the Secret.

use std::fs;

use super::isolation::isolated;
use super::keys::google_key_file;
use super::pod::{AWS, AZURE, COMPATIBLE, GOOGLE, IRSA, Pod};
use crate::bucket::SECRET;

const EC2: &str = "EC2 instance profile";
const GKE: &str = "GKE Workload Identity";
const MANAGED: &str = "Azure managed identity";
const FEDERATED: &str = "Azure workload identity";

async fn is_refused_without_a_request(pod: &Pod, expected: &str) {
    let printed = pod.list().await.unwrap_err();
    assert!(printed.contains(expected), "{expected}: {printed}");
    assert_eq!(pod.cloud.state().requests, 0, "{printed}");
}

#[test]
fn white_space_around_a_value_is_ignored() {
    isolated(async || {
        for heading in [COMPATIBLE, AWS, GOOGLE, AZURE] {
            let mut pod = Pod::new(heading).await;
            for key in fs::read_dir(pod.path("secret-backup"))
                .unwrap()
                .map(Result::unwrap)
            {
                let value = pod
                    .variables
                    .get_mut(key.file_name().to_str().unwrap())
                    .unwrap();
                *value = format!("\u{feff} {value}\u{a0}\t \n").replace('\n', "\r\n");
                fs::write(key.path(), value).unwrap();
            }
            pod.list().await.unwrap();
        }
    });
}

#[test]
fn an_invalid_value_is_named_and_not_printed() {
    isolated(async || {
        for (heading, name, value) in [
            (AWS, "AWS_ACCESS_KEY_ID", "a\n*"),
            (AWS, "AWS_SECRET_ACCESS_KEY", "a\u{200b}*"),
            (AWS, "AWS_SESSION_TOKEN", "*\r\n*"),
            (AWS, "AWS_ENDPOINT_URL", "127.0.0.1:9000"),
            (AWS, "AWS_ENDPOINT_URL", "https://127.0.0.1:99999"),
            (AWS, "AWS_ENDPOINT_URL", "https://127.0.0.1/a *"),
            (AWS, "AWS_ENDPOINT_URL_S3", "\"https://127.0.0.1\""),
            (AWS, "AWS_ALLOW_HTTP", "x*"),
            (AWS, "AWS_TIMEOUT", "x*"),
            (AWS, "AWS_SERVER_SIDE_ENCRYPTION", "x*"),
            (IRSA, "AWS_REGION", "EU (Frankfurt)"),
            (IRSA, "AWS_ENDPOINT_URL_STS", "*"),
            (IRSA, "AWS_WEB_IDENTITY_TOKEN_FILE", "*"),
            (IRSA, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "system.pem"),
            (GOOGLE, "GOOGLE_APPLICATION_CREDENTIALS", "*"),
            (GOOGLE, "GOOGLE_SERVICE_ACCOUNT_KEY", "\"{*}\""),
            (
                GOOGLE,
                "GOOGLE_SERVICE_ACCOUNT_KEY",
                r#"{"type": "external_account"}"#,
            ),
            (
                GOOGLE,
                "GOOGLE_SERVICE_ACCOUNT_KEY",
                &google_key_file().replace("\\n", "\\\\n"),
            ),
            (GKE, "GCE_METADATA_HOST", "127.0.0.1\n"),
            (AZURE, "AZURE_STORAGE_ACCOUNT_KEY", "AccountKey=*;"),
            (AZURE, "AZURE_STORAGE_ACCOUNT_NAME", "ä *"),
            (AZURE, "AZURE_STORAGE_ENDPOINT", "localhost:10000"),
            (FEDERATED, "AZURE_TENANT_ID", "<* *>"),
        ] {
            let mut pod = Pod::new(heading).await;
            pod.variables
                .insert(name.to_owned(), value.replace('*', SECRET));
            is_refused_without_a_request(&pod, name).await;
        }
        let mut pod = Pod::new(COMPATIBLE).await;
        for content in [
            SECRET,
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----",
        ] {
            pod.write("secret-backup/ca.crt", content);
            is_refused_without_a_request(&pod, "ca.crt").await;
        }
        for url in ["s3://", "s3://a b/c", "s3://`a`/c", "gs://{{bucket}}"] {
            url.clone_into(&mut pod.url);
            assert!(
                pod.open()
                    .err()
                    .unwrap()
                    .to_string()
                    .starts_with("the name of the bucket")
            );
        }
    });
}

#[test]
fn a_metadata_server_is_asked_only_if_the_spec_says_so() {
    isolated(async || {
        for (heading, variables) in [
            (EC2, "RIVVEN_BACKUP_METADATA_LOGIN"),
            (GKE, "RIVVEN_BACKUP_METADATA_LOGIN=false"),
            (MANAGED, "RIVVEN_BACKUP_METADATA_LOGIN AZURE_CLIENT_ID"),
            (AZURE, "AZURE_CREDENTIAL_TYPE=managed_identity"),
        ] {
            let mut pod = Pod::new(heading).await;
            pod.set(variables);
            is_refused_without_a_request(
                &pod,
                "useMetadataServer: true (RIVVEN_BACKUP_METADATA_LOGIN=true)",
            )
            .await;
        }
        // This address has no override, so the archive is only opened, which sends nothing.
        let mut pod = Pod::new(EC2).await;
        pod.set("RIVVEN_BACKUP_METADATA_LOGIN AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/task");
        assert!(pod.open().is_err());
    });
}

#[test]
fn incomplete_credentials_never_reach_a_metadata_server() {
    isolated(async || {
        for (heading, variables, expected) in [
            (
                AWS,
                "AWS_SECRET_ACCESS_KEY=\n",
                "AWS_SECRET_ACCESS_KEY must be set",
            ),
            (AWS, "AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY_ID must be set"),
            (IRSA, "AWS_ROLE_ARN", "AWS_ROLE_ARN must be set"),
            (
                IRSA,
                "AWS_WEB_IDENTITY_TOKEN_FILE",
                "TOKEN_FILE must be set",
            ),
            (
                EC2,
                "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1",
                "TOKEN_FILE must be set",
            ),
            (
                EC2,
                "AWS_ACCESS_KEY=a AWS_SECRET_KEY=b",
                "AWS_SECRET_KEY is not",
            ),
            (EC2, "aws_access_key_id=a", "aws_access_key_id is not"),
            (GKE, "GOOGLE_APPLICATION_CREDENTIAL=a", "CREDENTIAL is not"),
            (FEDERATED, "AZURE_CLIENT_ID", "AZURE_CLIENT_ID must be set"),
            (
                FEDERATED,
                "AZURE_FEDERATED_TOKEN_FILE",
                "TOKEN_FILE must be set",
            ),
            (
                MANAGED,
                "AZURE_CLIENT_SECRET=a",
                "AZURE_TENANT_ID must be set",
            ),
            (
                AZURE,
                "AZURE_STORAGE_ACCOUNT_NAME",
                "ACCOUNT_NAME must be set",
            ),
        ] {
            let mut pod = Pod::new(heading).await;
            for allowed in [false, true] {
                pod.set(&format!(
                    "{variables} RIVVEN_BACKUP_METADATA_LOGIN={allowed}"
                ));
                is_refused_without_a_request(&pod, expected).await;
            }
        }
    });
}

#[test]
fn wrong_credentials_are_reported_after_one_request() {
    isolated(async || {
        for (heading, variables, expected) in [
            (
                AWS,
                "AWS_ACCESS_KEY_ID=other",
                "InvalidAccessKeyId: check the credentials",
            ),
            (
                AWS,
                "AWS_SECRET_ACCESS_KEY=pässword",
                "SignatureDoesNotMatch: check the credentials",
            ),
            (
                IRSA,
                "AWS_ROLE_ARN=other",
                "AccessDenied: the login was refused",
            ),
            (GKE, "GOOGLE_BEARER_TOKEN=other", "401 Unauthorized"),
            (
                AZURE,
                "AZURE_STORAGE_ACCOUNT_KEY=AAAA",
                "AuthenticationFailed: check the credentials",
            ),
            (
                FEDERATED,
                "AZURE_CLIENT_ID=other",
                "AADSTS700016: the login was refused",
            ),
            (MANAGED, "AZURE_CLIENT_ID=other", "the login was refused"),
        ] {
            let mut pod = Pod::new(heading).await;
            pod.set(variables);
            let printed = pod.list().await.unwrap_err();
            assert!(printed.contains(expected), "{printed}");
            assert_eq!(pod.cloud.state().requests, 1);
        }
    });
}
