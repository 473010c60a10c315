//! Tests of the library as a program sees it: several nodes in one process, without privileges.

#![cfg(test)]

#[cfg(unix)]
mod examples;
mod lifecycle;
mod membership;
mod services;

use hopmesh::{Builder, InviteTerms, Node, Watch};

/// Turns off every mechanism that would send beyond this machine.
const SETTINGS: &str = "dht.enabled = false\nlan.enabled = false\nport_mapping.enabled = \
    false\nstream.enabled = false";

fn builder(name: &str) -> Builder {
    Node::builder().name(name).settings(SETTINGS)
}

async fn founder() -> Node {
    builder("founder").temporary().create("lab").await.unwrap()
}

async fn member(founder: &Node, name: &str) -> Node {
    builder(name)
        .join(founder.invite(InviteTerms::new()).await.unwrap())
        .await
        .unwrap()
}

/// Waits until exactly these nodes, in alphabetical order, have an instance.
async fn await_instances(watch: &mut Watch, expected: &[&str]) {
    loop {
        let mut nodes: Vec<String> = watch
            .next()
            .await
            .unwrap()
            .into_iter()
            .map(|it| it.node)
            .collect();
        nodes.sort();
        if nodes == expected {
            return;
        }
    }
}
