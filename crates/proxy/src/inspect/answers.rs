//! Changes to the broker's answers.

use std::net::IpAddr;
use std::str::FromStr;

use rivven_broker_client::access::Right::Describe;
use rivven_protocol::Response;

use crate::access::{Caller, Need};

/// The address at which clients reach the proxy.
#[derive(Clone)]
pub(crate) struct Advertised {
    host: String,
    port: u16,
}

impl FromStr for Advertised {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (host, port) = text.rsplit_once(':').filter(|(host, _)| !host.is_empty())?;
            let (host, port) = (host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?);
            Some(Self { host, port })
        };
        parse().ok_or("expected HOST:PORT")
    }
}

impl Advertised {
    pub(super) fn replace_loopback(&self, response: &mut Response) {
        let Response::ClusterMetadata { brokers, .. } = response else {
            return;
        };
        for broker in brokers {
            if broker.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
                broker.host.clone_from(&self.host);
                broker.port = self.port;
            }
        }
    }
}

/// Removes the topics and groups that the caller may not describe.
pub(super) fn filter(response: &mut Response, caller: &Caller) {
    if caller.sees_everything() {
        return;
    }
    let sees = |topic: &String| caller.has(Need::Topic(Describe, topic));
    match response {
        Response::Topics { topics } => topics.retain(sees),
        Response::Groups { groups } => {
            groups.retain(|name| caller.has(Need::Group(Describe, name)));
        }
        Response::ClusterMetadata { topics, .. } => topics.retain(|topic| sees(&topic.name)),
        Response::TopicConfigsDescribed { configs } => configs.retain(|config| sees(&config.topic)),
        Response::GroupDescription { offsets, .. } => offsets.retain(|topic, _| sees(topic)),
        _ => {}
    }
}
