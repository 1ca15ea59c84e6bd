//! The test broker as a binary of this package, so that Cargo builds or rebuilds it for the tests here.

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    rivven_test_broker::program().await
}
