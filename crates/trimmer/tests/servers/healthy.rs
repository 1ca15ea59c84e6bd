//! Volumes that the check must neither change nor report.

use std::path::Path;
use std::process::Command;

use rivven_test_support::process::{data_directory, output};

use crate::support::client::Client;
use crate::support::files::Volume;
use crate::support::pod::assert_left_alone;
use crate::support::pod::{PROGRAM, Pod};

#[tokio::test]
async fn restored_and_rebuilt_volumes_are_left_alone() {
    let (volume, archive) = (Volume::new(20_000), data_directory());
    volume.append(100, &[1; 1000]).await;
    volume.start().await.0.compact().await.unwrap();
    let backup = |arguments: &str| {
        let mut command = Command::new(Path::new(PROGRAM).with_file_name("rivven-backup"));
        output(
            command
                .arg("--cluster-uid=test")
                .args(arguments.split_whitespace())
                .arg(archive.path()),
        );
    };
    let pod = Pod::new(volume.path());
    let _broker = pod.broker().await;
    Client::new(&pod).await.delete_before(0, 30).await.unwrap();
    backup(&format!("create --broker={} --output", pod.address()));
    for flag in ["", "--rebuild"] {
        let data = data_directory();
        backup(&format!(
            "restore {flag} --volume={} --source",
            data.path().display()
        ));
        assert_left_alone(data.path());
        let pod = Pod::new(data.path());
        for _ in 0..2 {
            let broker = pod.broker().await;
            Client::new(&pod).await.publish(0, 16, 4000).await.unwrap();
            drop(broker);
            assert_left_alone(data.path());
        }
    }
}
