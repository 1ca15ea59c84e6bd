//! A real MinIO, with a private authority, a region, Object Lock and the policy of the page.

use std::fs;

use rivven_test_support::servers::{minio, python};

use super::cloud::REGION;
use super::isolation::isolated;
use super::keys::server_certificate;
use super::pod::{COMPATIBLE, Pod, block, broker};
use crate::bucket::{KEY, SECRET};

/// The test has the network namespace to itself.
const ADDRESS: &str = "127.0.0.1:9000";

/// Waits for MinIO, creates the bucket, and prints credentials that are limited to the policy, with
/// and without deletion.
const SETUP: &str = r#"
import boto3, os, sys, time
def retry(call, **arguments):
    deadline = time.monotonic() + 300
    while True:
        try:
            return call(**arguments)
        except Exception as error:
            if "BucketAlreadyOwnedByYou" in str(error):
                return
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)
options = dict(endpoint_url=os.environ["AWS_ENDPOINT_URL"], region_name=sys.argv[1], verify="company-ca.pem")
s3, sts = boto3.client("s3", **options), boto3.client("sts", **options)
retry(s3.create_bucket, Bucket="backups", ObjectLockEnabledForBucket=True)
lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
retry(s3.put_object_lock_configuration, Bucket="backups", ObjectLockConfiguration=lock)
policy = open("policy.json").read()
for policy in [policy, policy.replace(', "s3:DeleteObject"', "")]:
    role = retry(sts.assume_role, RoleArn="arn:minio:iam:::role/backup", RoleSessionName="backup", Policy=policy)
    print("AWS_ACCESS_KEY_ID={AccessKeyId} AWS_SECRET_ACCESS_KEY={SecretAccessKey} AWS_SESSION_TOKEN={SessionToken}".format(**role["Credentials"]))
"#;

#[test]
fn the_page_works_with_minio() {
    isolated(async || {
        let mut pod = Pod::new(COMPATIBLE).await;
        pod.set(&format!(
            "AWS_ENDPOINT_URL=https://{ADDRESS} AWS_EC2_METADATA_DISABLED=true"
        ));
        let secret = server_certificate();
        fs::create_dir(pod.path("certs")).unwrap();
        pod.write("certs/public.crt", &secret.certificate);
        pod.write("certs/private.key", &secret.key);
        let _minio = minio(
            ADDRESS.parse().unwrap(),
            &pod.path(""),
            [KEY, SECRET],
            Some(REGION),
        );
        let broker = broker().await;
        pod.write("setup.py", SETUP);
        pod.write("policy.json", &block("AWS S3", "json"));
        let python = python();
        let logins = pod
            .shell(&format!("{} -W ignore setup.py {REGION}", python.display()))
            .await
            .unwrap();
        let (with_delete, without_delete) = logins.trim().split_once('\n').unwrap();

        pod.run_commands(&broker).await;
        pod.set(with_delete);
        pod.url += "/limited";
        pod.run_commands(&broker).await;
        pod.set(without_delete);
        pod.url += "-further";
        let printed = pod.try_commands(&broker).await.unwrap_err();
        assert!(
            printed.contains(block("Errors and timeouts", "text").trim()),
            "{printed}"
        );
    });
}
