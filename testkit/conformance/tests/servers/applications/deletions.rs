//! Deleted records that return.

use rivven_test_support::wire::publish_batch;

use super::site::compare;

#[tokio::test]
async fn deleted_records_stay_deleted_after_a_restart() {
    compare("deleted", &[], async |site| {
        let records = publish_batch("orders", 0, ["deleted", "kept"]);
        site.request(&records).await?;
        let mut client = site.client().await?;
        client.delete_records("orders", &[(0, 1)]).await?;
        site.restart().await;
        site.has("orders", &["kept"]).await
    })
    .await;
}

#[tokio::test]
async fn a_new_topic_has_no_records_of_a_deleted_one() {
    compare("deleted", &[], async |site| {
        let mut client = site.client().await?;
        client.publish("orders", "deleted").await?;
        client.delete_topic("orders").await?;
        client.create_topic("orders", Some(1)).await?;
        client.publish("orders", "new").await?;
        site.has("orders", &["new"]).await
    })
    .await;
}
