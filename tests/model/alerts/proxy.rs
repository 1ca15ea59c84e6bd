//! The series of the real proxy, in front of a released broker that serves and of one that hangs.

use std::sync::LazyLock;

use rivven_test_support::process::Signal;
use rivven_test_support::proxy::Proxy;
use rivven_test_support::servers::Released;
use rivven_test_support::wait::until;

pub struct Scrapes {
    pub serving: String,
    pub hanging: String,
}

/// Its first use must be outside of a runtime.
pub static SCRAPES: LazyLock<Scrapes> = LazyLock::new(|| {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(scrapes())
});

async fn scrapes() -> Scrapes {
    // Test programs are in a folder beside the proxy.
    let program = std::env::current_exe().unwrap();
    let broker = Released::empty().await;
    let proxy = Proxy::start(program.parent().unwrap().to_str().unwrap(), &broker, &[]).await;
    let scrape = async |with_broker: bool| {
        until("the proxy's series", async || {
            let text = proxy.get("/metrics").await;
            (text.contains("rivven_info") == with_broker).then_some(text)
        })
        .await
    };
    let serving = scrape(true).await;
    broker.process.signal(Signal::STOP);
    Scrapes {
        serving,
        hanging: scrape(false).await,
    }
}
