//! A Raft group, which is observed and changed only by the operator's own calls.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use rivven_conformance::cluster::{AGREE, Cluster};
use rivven_conformance::process::{Node, TOKEN};
use rivven_conformance::wait::until;
use rivven_fsm::facts::{Answer, Membership};
use rivven_operator::broker::{Access, BrokerAddress, Brokers, Freshness, Inquiry, Member, Token};
use rivven_test_support::process::host;

/// Any voter can win an election, so the operator repeats a transfer until the leader has changed.
const MAX_TRANSFERS: u32 = 5;

pub struct Group {
    pub brokers: Brokers,
    pub token: Token,
    nodes: Vec<Node>,
    voters: BTreeSet<u32>,
}

impl Group {
    pub fn of(
        Cluster {
            mut nodes, spare, ..
        }: Cluster,
    ) -> Self {
        nodes.push(spare);
        Self {
            brokers: Brokers::new(Access::Mapped(Arc::new(|_, port| (host(), port).into()))),
            token: Token::new(TOKEN).unwrap(),
            nodes,
            voters: (0..3).collect(),
        }
    }

    pub fn node(&mut self, ordinal: u32) -> &mut Node {
        &mut self.nodes[ordinal as usize]
    }

    pub fn address(&self, ordinal: u32) -> BrokerAddress {
        let node = &self.nodes[ordinal as usize];
        let port = |address: String| address.parse::<SocketAddr>().unwrap().port();
        BrokerAddress {
            namespace: "default".to_owned(),
            pod: node.id.clone(),
            host: host().to_string(),
            client_port: port(node.address()),
            api_port: port(node.api_address()),
            tls: None,
            logins: Vec::new(),
        }
    }

    pub fn member(&self, ordinal: u32) -> Member {
        let node = &self.nodes[ordinal as usize];
        Member {
            node_id: node.id.clone(),
            addr: node.url(),
        }
    }

    /// Returns whether the broker is healthy, whether it leads, and the members that it knows.
    pub async fn ask(&self, ordinal: u32) -> Result<(bool, bool, Membership)> {
        let urls: Vec<String> = self.nodes.iter().map(Node::url).collect();
        let inquiry = Inquiry {
            freshness: Freshness::Now,
            token: Some(&self.token),
            member: &|url| {
                (0..)
                    .zip(&urls)
                    .find_map(|(n, it)| (it == url).then_some(n))
            },
            starts: true,
        };
        match self.brokers.ask(&self.address(ordinal), "", &inquiry).await {
            Answer::Reported {
                healthy,
                leader,
                membership,
                ..
            } => Ok((healthy, leader, membership)),
            other => bail!("broker {ordinal}: {other:?}"),
        }
    }

    /// Waits until all running voters are healthy and know exactly the voters, and returns the one that leads.
    pub async fn leader(&self) -> Result<u32> {
        let expected = Membership::Of {
            voters: self.voters.clone(),
            learners: BTreeSet::new(),
            foreign: Vec::new(),
        };
        until("the voters agree", AGREE, || async {
            let mut leaders = Vec::new();
            for &voter in self
                .voters
                .iter()
                .filter(|it| self.nodes[**it as usize].is_up())
            {
                let (is_healthy, leads, membership) = self.ask(voter).await?;
                ensure!(is_healthy, "broker {voter} is not healthy");
                ensure!(membership == expected, "broker {voter}: {membership:?}");
                leaders.extend(leads.then_some(voter));
            }
            ensure!(leaders.len() == 1, "the leaders are {leaders:?}");
            Ok(leaders[0])
        })
        .await
    }

    /// Transfers the leadership to `to` until the leader is a `wanted` one. Returns the number of transfers.
    pub async fn hand_over(&self, to: u32, wanted: impl Fn(u32) -> bool) -> Result<u32> {
        for transfers in 0..MAX_TRANSFERS {
            let leader = self.leader().await?;
            if wanted(leader) {
                return Ok(transfers);
            }
            let (leader, to) = (self.address(leader), self.address(to));
            self.brokers
                .hand_over_controller(&leader, &self.token, &to)
                .await?;
        }
        bail!("{MAX_TRANSFERS} transfers to broker {to} had no effect")
    }

    /// Makes the first `count` brokers the voters, and waits until all of them report that.
    pub async fn set_voters(&mut self, leader: u32, count: u32) -> Result<()> {
        let voters: Vec<String> = (0..count).map(|it| self.member(it).node_id).collect();
        self.brokers
            .change_voters(&self.address(leader), &self.token, &voters)
            .await?;
        self.voters = (0..count).collect();
        self.leader().await.map(drop)
    }
}
