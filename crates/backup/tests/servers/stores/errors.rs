//! The error of a store is one short line that begins with the cause.

use std::fs;

use bytes::Bytes;
use rivven_backup::archive::Archive;
use rivven_test_support::certificates::Ca;

use super::isolation::isolated;
use super::pod::{AWS, AZURE, COMPATIBLE, GOOGLE, Pod};
use crate::bucket::SECRET;

async fn save(archive: &Archive) -> anyhow::Result<()> {
    let file = "0-1-1-00-0.avro".parse().unwrap();
    archive
        .save(("orders", 0), 0, &file, Bytes::from("records"))
        .await
}

#[track_caller]
fn assert_error(error: &anyhow::Error, cause: &str, remedy: &str) {
    let line = error.root_cause().to_string();
    assert!(line.starts_with(cause) && line.contains(remedy), "{line}");
    assert!(
        line.len() < 200 && !line.contains('\n') && !line.contains(SECRET),
        "{line}"
    );
}

#[test]
fn only_temporary_errors_are_retried() {
    isolated(async || {
        for heading in [AWS, GOOGLE, AZURE] {
            let pod = Pod::new(heading).await;
            pod.add_authority();
            let archive = pod.open().unwrap();
            for (status, code, remedy) in [
                ("501 Not Implemented", "NotImplemented", "does not support"),
                (
                    "507 Insufficient Storage",
                    "XMinioStorageFull",
                    "free some space",
                ),
                ("404 Not Found", "NoSuchBucket", "create the bucket"),
                ("403 Forbidden", "RequestTimeTooSkewed", "clock"),
                ("403 Forbidden", "InvalidObjectState", "lifecycle"),
                ("409 Conflict", "BlobImmutableDueToPolicy", "locked"),
                ("301 Moved Permanently", "PermanentRedirect", "region"),
            ] {
                // A second attempt would succeed.
                let fail_once =
                    || pod.cloud.state().failures = vec![(status[..3].parse().unwrap(), code)];
                let cause = format!("{status}, {code}: ");
                fail_once();
                assert_error(&save(&archive).await.unwrap_err(), &cause, remedy);
                fail_once();
                assert_error(&archive.points().await.unwrap_err(), &cause, remedy);
            }
            pod.cloud.state().failures = vec![
                (503, "SlowDown"),
                (429, ""),
                (409, "ConditionalRequestConflict"),
            ];
            save(&archive).await.unwrap();
        }
    });
}

#[test]
fn a_failed_connection_is_explained() {
    isolated(async || {
        let mut pod = Pod::new(COMPATIBLE).await;
        let (https, http) = (pod.cloud.https.clone(), pod.cloud.http.clone());
        let other_name = https.replace("127.0.0.1", "localhost");
        for (endpoint, cause, remedy) in [
            (
                format!("https://{other_name}"),
                "invalid peer certificate",
                "that the certificate names",
            ),
            (
                format!("https://{http}"),
                "received corrupt message",
                "does not speak TLS",
            ),
            (
                format!("http://{http}"),
                "URL scheme is not allowed",
                "AWS_ALLOW_HTTP",
            ),
        ] {
            pod.set(&format!("AWS_ENDPOINT_URL={endpoint}"));
            assert_error(
                &save(&pod.open().unwrap()).await.unwrap_err(),
                cause,
                remedy,
            );
        }
        pod.set(&format!("AWS_ENDPOINT_URL=https://{https}"));
        fs::remove_file(pod.path("secret-backup/ca.crt")).unwrap();
        let error = save(&pod.open().unwrap()).await.unwrap_err();
        assert_error(&error, "invalid peer certificate: UnknownIssuer", "ca.crt");
    });
}

#[test]
fn a_private_authority_does_not_replace_those_of_the_system() {
    isolated(async || {
        let pod = Pod::new(AWS).await;
        for content in [Ca::new("other").pem(), "\n".to_owned()] {
            pod.write("secret-backup/ca.crt", &content);
            pod.list().await.unwrap();
        }
    });
}
