//! Volumes that lack operations, whose system calls `strace` makes fail.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use rivven_backup::archive::Archive;
use rivven_backup::format::point::sha256;
use tempfile::tempdir;

use super::isolation::{isolated, this_test};
use super::pod::{Pod, broker};

const LINKS: &str = "link,linkat";
const RENAMES: &str = "rename,renameat,renameat2";

fn failing(calls: &str, error: &str) -> String {
    format!(
        "strace -fqq --seccomp-bpf -o /dev/null -e trace={calls} -e inject={calls}:error={error}"
    )
}

#[test]
fn a_volume_needs_neither_hard_links_nor_renames() {
    isolated(async || {
        let broker = broker().await;
        let both = format!("{LINKS},{RENAMES}");
        for (calls, error) in [
            (LINKS, "EOPNOTSUPP"),
            (LINKS, "EPERM"),
            (RENAMES, "ENOSYS"),
            (&both, "ENOSYS"),
        ] {
            let mut pod = Pod::new("Volumes").await;
            // A restore also writes the broker's volume, which is an ordinary one.
            pod.write(
                "limited",
                &format!(
                    "[ $2 = restore ] && exec \"$@\"; exec {} \"$@\"",
                    failing(calls, error)
                ),
            );
            pod.wrapper = "sh limited".to_owned();
            pod.run_commands(&broker).await;
            let leftovers = pod.shell("find orders -name '*#*' -o -name '*-undo'").await;
            assert_eq!(leftovers.unwrap(), "");
        }
    });
}

#[test]
fn a_full_volume_is_reported() {
    isolated(async || {
        let (broker, mut pod) = (broker().await, Pod::new("Volumes").await);
        pod.wrapper = failing("fsync", "ENOSPC");
        let create = format!(
            "rivven-backup create --broker {} --output MY_URL",
            broker.address
        );
        let printed = pod.shell(&create).await.unwrap_err();
        assert!(
            printed.contains("No space left on device (os error 28): the disk is full"),
            "{printed}"
        );
    });
}

#[test]
fn a_restore_to_a_full_volume_has_its_own_exit_code() {
    isolated(async || {
        let (broker, mut pod) = (broker().await, Pod::new("Volumes").await);
        let create = format!(
            "rivven-backup create --broker {} --output MY_URL",
            broker.address
        );
        pod.shell(&create).await.unwrap();
        pod.wrapper = failing("fsync,fdatasync,syncfs", "ENOSPC");
        let restore =
            "rivven-backup restore --source MY_URL --volume restored || echo exit code $?";
        let printed = pod.shell(restore).await.unwrap();
        assert!(printed.contains("exit code 7"), "{printed}");
    });
}

/// Saves a small file to partition 0, and one of a MiB to partition 1.
async fn save_two_files(archive: &Archive) {
    for (partition, size) in [(0, 10), (1, 1 << 20)] {
        let content = Bytes::from(vec![7; size]);
        let file = format!("0-1-1-{}-0.avro", sha256(&content))
            .parse()
            .unwrap();
        archive
            .save(("orders", partition), 0, &file, content)
            .await
            .unwrap();
    }
}

async fn listed_sizes(archive: &Archive, partition: u32) -> Vec<u64> {
    let mut sizes = Vec::new();
    let listed = archive.for_each_file(|of, _, stored| {
        sizes.extend((of == ("orders", partition)).then_some(stored.bytes));
    });
    listed.await.unwrap();
    sizes
}

#[test]
fn a_writer_killed_within_a_file_leaves_none_that_counts() {
    const ARCHIVE: &str = "RIVVEN_TEST_ARCHIVE";
    isolated(async || {
        if let Ok(folder) = std::env::var(ARCHIVE) {
            return save_two_files(&Archive::open(&folder).unwrap()).await;
        }
        let folder = tempdir().unwrap();
        let write = |limit| {
            let volume = failing(&format!("{LINKS},{RENAMES}"), "ENOSYS");
            // The kernel kills a process that writes beyond the limit.
            let prefix =
                format!("exec env --default-signal=XFSZ prlimit --core=0 --fsize={limit} {volume}");
            this_test(&prefix)
                .env(ARCHIVE, folder.path())
                .output()
                .unwrap()
                .status
                .success()
        };
        let archive = Archive::open(folder.path().to_str().unwrap()).unwrap();
        assert!(!write(4096));
        let mut sizes = Vec::new();
        for entry in fs::read_dir(folder.path().join("data/orders/1/0")).unwrap() {
            let file = File::open(entry.unwrap().path()).unwrap();
            sizes.push(file.metadata().unwrap().len());
            file.set_modified(SystemTime::now() - Duration::from_mins(3))
                .unwrap();
        }
        assert!(sizes.len() == 2 && sizes.contains(&4096), "{sizes:?}");
        assert!(listed_sizes(&archive, 1).await.is_empty());
        assert_eq!(listed_sizes(&archive, 0).await.len(), 1);

        assert!(write(2 << 20));
        assert_eq!(listed_sizes(&archive, 1).await, [1 << 20]);
    });
}
