//! Every command reaches a broker through mutual TLS.

use std::fs;

use rivven_test_support::certificates::Secret;

use crate::cli::{Site, publish, shop};

/// Starts a proxy that demands a client certificate, and gives the site the files for it.
async fn proxy(site: &mut Site, broker: &str) -> String {
    let [server, client] = ["broker.test", "client.test"].map(|name| Secret::self_signed(&[name]));
    for (name, pem) in [
        ("CA", &server.certificate),
        ("CERT", &client.certificate),
        ("KEY", &client.key),
    ] {
        let file = site.path().join(name);
        fs::write(&file, pem).unwrap();
        site.set(&format!("RIVVEN_TLS_{name}"), file.to_str().unwrap());
    }
    site.set("RIVVEN_TLS_SERVER_NAME", "broker.test");
    let proxy = server.proxy(broker.parse().unwrap(), Some(&client.certificate));
    proxy.await.to_string()
}

#[tokio::test]
async fn records_are_saved_restored_and_compared_through_mutual_tls() {
    let (mut site, broker) = (Site::new(), shop().await);
    let address = proxy(&mut site, &broker.address).await;
    let create = site.creation(&address);
    Site::new().run(&create).await.fails(1, "TLS");
    let wrong_name = site
        .run(&format!("{create} --tls-server-name other.test"))
        .await;
    assert!(
        wrong_name
            .fails(1, "other.test")
            .starts_with("invalid peer certificate")
    );
    assert_eq!(site.run(&create).await.ok()["records"], 5);

    // The follower needs no restart for a renewed file.
    let ca = site.path().join("CA");
    let right = fs::read(&ca).unwrap();
    fs::copy(site.path().join("CERT"), &ca).unwrap();
    let follower = site.follow(&address, 1).await;
    follower.reports_error("certificate").await;
    assert!(follower.status().await["recoverableUntil"].is_null());
    fs::write(ca, right).unwrap();
    publish(&broker, "orders", 1).await;
    follower.caught_up().await;

    let copy = site.restored("").await;
    assert_eq!(site.compare(&address, &copy).await.ok()["records"], 6);
    let restore = format!("restore --target {address} --topics orders --rename orders=copy");
    assert_eq!(site.read(&restore).await.ok()["written"], 4);

    // The parser's own error would list the bytes of the key.
    let key = site.path().join("KEY");
    fs::write(&key, fs::read_to_string(&key).unwrap().replace('\n', " ")).unwrap();
    let failed = site.run(&create).await;
    assert!(
        !failed
            .fails(1, "KEY has lost its line breaks")
            .contains("45, 45")
    );
}
