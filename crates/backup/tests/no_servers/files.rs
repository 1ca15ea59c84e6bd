//! What needs no broker: the form of files, damage, what is kept, and which volumes
//! are written.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::Path;

use chrono::{Duration, Utc};
use hyper::StatusCode;
use rivven_backup::archive::Archive;
use rivven_backup::format::Record;
use rivven_backup::format::avro::{Blocks, Writer};
use rivven_backup::format::point::Groups;
use rivven_backup::maintain::verify::verify;

use crate::bucket::{self, Bucket};
use crate::cli::{PROGRAM, Site, shell};
use crate::made::{self, add, add_with_groups, files, orders, records};

#[test]
fn records_come_back_from_a_file_as_they_were() {
    let mut all = records(0..5000);
    all.push(Record {
        offset: 1 << 62,
        timestamp: i64::MIN,
        value: vec![b'x'; 3 << 20].into(),
        ..Record::default()
    });
    let check = |level| {
        let mut writer = Writer::new(&[("rivven.topic", "orders")], level);
        for record in &all {
            writer.add(record).unwrap();
        }
        let file = writer.finish().unwrap();
        let back: Vec<Record> = Blocks::new(file.clone())
            .unwrap()
            .flat_map(Result::unwrap)
            .collect();
        assert!(back == all, "level {level}");
        // One that is cut off has fewer records, wherever it is cut.
        for length in (0..file.len()).step_by(file.len() / 500) {
            let blocks = Blocks::new(file.slice(..length)).into_iter().flatten();
            let left: Vec<Record> = blocks.map_while(Result::ok).flatten().collect();
            assert!(
                left.len() < all.len() && left == all[..left.len()],
                "{length}"
            );
        }
    };
    // Otherwise this test would run on one core long after all others have ended.
    std::thread::scope(|scope| {
        for level in [0, 1, 9] {
            scope.spawn(move || check(level));
        }
    });
}

#[tokio::test]
async fn a_file_that_was_changed_cut_or_removed_is_named() {
    let site = Site::with(&[("orders", vec![records(0..300), records(50..90)])]).await;
    let archive = site.archive();
    let found = verify(&archive, None).await.unwrap();
    assert_eq!(
        (found.files, found.records, found.damaged.len()),
        (4, 340, 0)
    );

    let all = files(site.path(), ".avro");
    let change = |path: &Path| {
        let mut content = fs::read(path).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        fs::write(path, content).unwrap();
    };
    let cut = |path: &Path| {
        fs::File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(100)
            .unwrap();
    };
    let remove = |path: &Path| fs::remove_file(path).unwrap();
    let harms: [fn(&Path); 3] = [change, cut, remove];
    for (number, harm) in harms.into_iter().enumerate() {
        let before = fs::read(&all[number]).unwrap();
        harm(&all[number]);
        let found = verify(&archive, None).await.unwrap();
        assert_eq!((found.whole.len(), found.broken.len()), (0, 1));
        let name = all[number].file_name().unwrap().to_str().unwrap();
        assert!(
            found.damaged.len() == 1 && found.damaged[0].contains(name),
            "{:?}",
            found.damaged
        );
        // Nor is it restored as if it were whole.
        site.try_restore("").await.fails(6, name);
        fs::write(&all[number], before).unwrap();
    }

    // One changed byte in a restore point, which is a text, wherever it is.
    let point = files(site.path(), ".json").remove(0);
    let before = fs::read(&point).unwrap();
    for place in 0..before.len() {
        let mut content = before.clone();
        content[place] ^= 1;
        fs::write(&point, content).unwrap();
        let found = verify(&archive, None).await.unwrap();
        let name = point.file_name().unwrap().to_str().unwrap();
        assert!(
            found.damaged.len() == 1 && found.damaged[0].contains(name),
            "{place}"
        );
        assert!(archive.point(None).await.is_err(), "{place}");
    }
}

#[tokio::test]
async fn old_points_go_with_the_files_that_only_they_need() {
    let site = Site::anonymous();
    let archive = site.archive();
    let mut names = Vec::new();
    for day in (0..5).rev() {
        // Each has the files of the one before and a new one; the first has a topic that is deleted
        // since.
        let mut topics = vec![("orders", vec![records(0..(6 - day) * 100)])];
        topics.extend((day == 4).then(|| ("gone", vec![records(0..10)])));
        let age = Duration::hours(day as i64 * 24 + 12);
        names.push(add(&archive, &topics, age).await);
    }
    let pruned = site
        .read("prune -o json --keep-last 1 --keep-days 2")
        .await
        .json();
    assert_eq!(pruned["deleted"].as_array().unwrap().len(), 3, "{pruned}");
    assert_eq!(pruned["files"], 1, "that of the deleted topic");
    assert_eq!(archive.points().await.unwrap(), names[3..]);
    assert!(verify(&archive, None).await.unwrap().damaged.is_empty());

    // The newest one is no good: the last good one stays, whatever is asked for.
    fs::remove_file(&files(site.path(), ".avro")[5]).unwrap();
    let pruned = site.read("prune -o json --keep-last 1").await.json();
    assert_eq!(pruned["kept"].as_array().unwrap().len(), 2, "{pruned}");
    assert_eq!(pruned["files"], 0);
    let found = verify(&archive, Some(&names[3])).await.unwrap();
    assert!(found.damaged.is_empty());
}

#[tokio::test]
async fn a_volume_is_written_only_if_it_is_empty_and_then_as_a_whole() {
    let site = Site::with(&orders(records(0..300))).await;
    let volume = tempfile::tempdir().unwrap();
    let restore = async |version: &str| {
        let volume = volume.path().display();
        let words = format!("restore -o json --volume {volume} --broker-version {version}");
        site.read(&words).await
    };
    restore("0.1.0").await.fails(1, "0.1.0");
    assert!(files(volume.path(), "").is_empty());

    // A file system's own folder does no harm, nor does what a killed run left.
    fs::create_dir(volume.path().join("lost+found")).unwrap();
    fs::create_dir_all(volume.path().join(".restoring/orders/partition-7")).unwrap();
    let restored = restore("0.0.22").await.json();
    assert_eq!(restored["records"]["orders"], 300);
    assert!(
        !volume.path().join(".restoring").exists()
            && !volume.path().join("orders/partition-7").exists()
    );
    let written = files(volume.path(), "");
    assert_eq!(
        restore("0.0.22").await.json(),
        restored,
        "a second run has nothing to do"
    );

    // Killed while everything got its place.
    fs::create_dir(volume.path().join(".restoring")).unwrap();
    for name in ["orders", ".restored"] {
        fs::rename(
            volume.path().join(name),
            volume.path().join(".restoring").join(name),
        )
        .unwrap();
    }
    restore("0.0.22").await.ok();
    assert_eq!(files(volume.path(), ""), written);

    fs::remove_file(volume.path().join(".restored")).unwrap();
    let error = restore("0.0.22").await.fails(1, "not empty");
    assert!(error.contains("orders"), "{error}");
    assert_eq!(files(volume.path(), "").len(), written.len() - 1);
}

#[tokio::test]
async fn cli_accepts_the_commands_in_rivvens_documentation() {
    let site = Site::anonymous();
    let today = Archive::open(&format!("{}/backups/20260125", site.url)).unwrap();
    add(&today, &orders(records(0..300)), Duration::zero()).await;
    symlink(PROGRAM, site.path().join("rivven")).unwrap();
    let run = async |words: &str| shell(&format!("./rivven backup {words}"), site.path(), []).await;
    let printed = run("list --source backups/").await.unwrap();
    assert!(
        printed.contains("300") && printed.contains("20260125"),
        "{printed}"
    );
    let restore = format!(
        "restore --source backups/20260125 --target {}/data",
        site.url
    );
    run(&restore).await.unwrap();
    assert!(site.path().join("data/topic_metadata.json").exists());
    // A server that accepts and does not answer is no broker.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || drop(listener.accept()));
    let create = format!("create --output backups/ --compress --broker {address}");
    let printed = run(&create).await.unwrap_err();
    assert!(
        printed.contains(&format!("no connection to a broker at {address}")),
        "{printed}"
    );
}

#[tokio::test]
async fn a_bucket_holds_an_archive_as_a_folder_does() {
    for url in [bucket::URL, bucket::GOOGLE] {
        let bucket = Bucket::start().await;
        let site = Site::anonymous().in_bucket(url, bucket.variables());
        let archive = site.archive();
        let now = Utc::now();
        for (records, age) in [
            (records(0..10), 9),
            (records(0..300), 1),
            (records(5..300), 1),
        ] {
            let time = now - Duration::days(age);
            add_with_groups(&archive, &orders(records), Groups::new(), 100, time).await;
        }
        let names = archive.points().await.unwrap();
        assert_eq!(names.len(), 3, "two of one second: {names:?}");

        let list = site.read("list").await;
        for name in &names {
            list.prints(name);
        }
        site.read("prune --keep-days 2").await.prints("1 deleted");
        assert!(!bucket.names().join(" ").contains(&names[0]));
        site.try_restore("").await.prints("295 records");
    }
}

#[tokio::test]
async fn virtual_hosted_style_with_an_endpoint_reaches_the_bucket() {
    let bucket = Bucket::start().await;
    let mut site = Site::anonymous().in_bucket("s3://backups/backups", bucket.variables());
    site.set("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true");
    add(&site.archive(), &[], Duration::zero()).await;
    assert!(
        bucket.names()[0].starts_with("backups/points/"),
        "{:?}",
        bucket.names()
    );
}

/// The answers repeat what must not be printed, as those of clouds do.
#[tokio::test]
async fn bucket_errors_are_reported_without_credentials() {
    let bucket = Bucket::start().await;
    let archive = Archive::open_with(bucket::URL, bucket.variables()).unwrap();
    let answer = |code: &str| {
        format!(
            "<Error><Code>{code}</Code><Message>No</Message><Token-0>{}</Token-0></Error>",
            bucket::SECRET
        )
    };
    let cases = [
        (
            StatusCode::FORBIDDEN,
            "SignatureDoesNotMatch",
            "check the credentials",
        ),
        (StatusCode::BAD_REQUEST, "ExpiredToken", "ExpiredToken"),
        (StatusCode::FORBIDDEN, "QuotaExceeded", "QuotaExceeded"),
    ];
    for (status, code, expected) in cases {
        bucket.refuse(status, &answer(code));
        let mut writer = Writer::new(&[], 1);
        writer.add(&made::record(0)).unwrap();
        let file = "0-1-1-00-0.avro".parse().unwrap();
        let saved = archive
            .save(("orders", 0), 0, &file, writer.finish().unwrap())
            .await;
        let error = format!("{:#}", saved.unwrap_err());
        assert!(error.contains(code) && error.contains(expected), "{error}");
        assert!(!error.contains(bucket::SECRET), "{error}");
    }
}

/// Nothing is asked: the credentials would be looked for at an address of the cloud.
#[test]
fn a_bucket_without_credentials_is_refused_at_once() {
    let open = |url: &str| Archive::open_with(url, []).err().unwrap().to_string();
    for (url, needed) in [
        ("s3://backups/orders", "AWS_ACCESS_KEY_ID"),
        ("gs://backups", "GOOGLE_SERVICE_ACCOUNT_KEY"),
        ("az://backups/orders", "AZURE_STORAGE_ACCOUNT_KEY"),
    ] {
        let error = open(url);
        assert!(error.contains(url) && error.contains(needed), "{error}");
    }
    for url in [
        "s3://key:secret@backups/orders",
        "az://backups?sig=secret",
        "https://secret",
    ] {
        let error = open(url);
        assert!(
            error.contains("s3://BUCKET/PATH") && !error.contains("secret"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_topic_gets_no_name_that_leads_elsewhere() {
    let site = Site::with(&orders(records(0..3))).await;
    for name in [
        "../orders",
        "wal",
        "",
        ".hidden",
        "a..b",
        "rivven-operator-canary-1",
    ] {
        let rename = format!("--rename orders={name}");
        site.try_restore(&rename).await.fails(1, "cannot be called");
    }
}

#[tokio::test]
async fn a_proxy_that_is_down_is_named_without_its_login() {
    let mut site = crate::cli::Site::anonymous();
    site.set("AWS_ACCESS_KEY_ID", "id");
    site.set("AWS_SECRET_ACCESS_KEY", "key");
    site.set("AWS_ENDPOINT_URL", "https://127.0.0.1:2");
    site.set("HTTPS_PROXY", "http://user:hunter2@127.0.0.1:1");
    let failed = site.run("list --source s3://archive/x").await;
    let message = failed.fails(
        1,
        "through the proxy 127.0.0.1:1): check that the proxy runs",
    );
    assert!(!message.contains("hunter2"), "{message}");
}
