//! A pass-through endpoint: for each wire, it requests another to the next hop and forwards between
//! the two.
//!
//! Neither interface has an address. IP packets follow routing rules for their input interface, and
//! Ethernet frames cross a bridge with two ports. So a packet never leaves its pair, even if pairs
//! use the same addresses. If one wire ends, the other is closed, and the client heals the whole
//! chain.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use nsm_protocol::connection::{Connection, State};
use nsm_protocol::connectioncontext::ConnectionContext;
use sdk::Options;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::limits::{CALL_TIMEOUT, HOPS_MAX, SHORT_POLL};
use crate::manager::{self, Map};
use crate::namespace::{Namespace, Undo};

/// The key in the extra context that counts the hops so far.
const HOPS: &str = "hops";
/// The routing table for an interface is this number plus its index. The wire helper's tables are
/// above ours.
const FIRST_TABLE: u32 = 0x6000_0000;

pub(crate) struct Hops {
    options: Options,
    namespace: Namespace,
    labels: Map,
    /// The priority of our rules and the group of our bridges, by which they are removed at the
    /// end.
    tag: u16,
    /// The pairs, by the interface towards the client.
    pairs: RefCell<BTreeMap<String, Rc<Pair>>>,
    _undo: Undo,
}

struct Pair {
    next: Client,
    /// The interface towards the client, and the one towards the service.
    interfaces: [String; 2],
    /// The indices of the interfaces, once they are joined.
    joined: Cell<Option<[u32; 2]>>,
    closed: Notify,
}

impl Hops {
    pub(crate) fn new(options: &Options, namespace: &Namespace, labels: Map) -> Result<Self> {
        // The tag avoids the round priorities that people choose, and comes before the main table.
        let tag = 10_001 + u16::from_ne_bytes(sdk::random()) % 10_000 * 2;
        let mut undo = namespace.enter(|| Undo::new(&[]))?;
        undo.push(&format!(
            "for family in -4 -6; do while ip $family rule delete priority {tag}; do :; done; done"
        ))?;
        undo.push(&format!(
            "ip link delete group {tag}; nft delete table inet hm-hop{tag}"
        ))?;
        // Until its rules exist, a new wire would use the namespace's own routes.
        namespace.nft(&format!(
            r#"table inet hm-hop{tag} {{
            chain forward {{
                type filter hook forward priority filter
                iifname "hw-*" oifname != "hn-*" drop
                iifname "hn-*" oifname != "hw-*" drop
            }}
        }}"#
        ))?;
        namespace.turn_on_forwarding()?;
        Ok(Self {
            options: options.clone(),
            namespace: namespace.clone(),
            labels,
            tag,
            pairs: RefCell::default(),
            _undo: undo,
        })
    }

    /// Requests the next wire, and returns its configuration for the client. Adds to the
    /// `parameters` of `interface`.
    pub(crate) async fn extend(
        &self,
        request: &Connection,
        interface: &str,
        parameters: &mut Map,
    ) -> Result<ConnectionContext> {
        parameters.insert("unaddressed".into(), "true".into());
        let known = self.pairs.borrow().get(interface).cloned();
        let pair = match known {
            Some(pair) => pair,
            None => self.open(request, interface, parameters.clone()).await?,
        };
        Ok(pair
            .next
            .granted
            .borrow()
            .context
            .clone()
            .unwrap_or_default())
    }

    async fn open(
        &self,
        request: &Connection,
        interface: &str,
        mut parameters: Map,
    ) -> Result<Rc<Pair>> {
        let hops = manager::extra(request, HOPS).parse().unwrap_or(0);
        let is_loop = hops >= HOPS_MAX
            || manager::definition(&self.options, &request.network_service)
                .await?
                .matches
                .is_empty();
        ensure!(
            !is_loop,
            "the service has no last endpoint: start one with `hopmesh wire offer --through`"
        );
        let name = request
            .labels
            .get("name")
            .map(|name| ("name".into(), name.clone()));
        let mut wanted = Connection {
            id: crate::new_id(),
            network_service: request.network_service.clone(),
            labels: name.into_iter().chain(self.labels.clone()).collect(),
            context: request.context.clone(),
            ..Default::default()
        };
        let context = wanted.context.get_or_insert_default();
        context.ip_context.get_or_insert_default().src_ip_addrs =
            manager::previous_addresses(request)
                .map(Into::into)
                .collect();
        let extra = &mut context.extra_context;
        extra.insert(HOPS.into(), (hops + 1).to_string());
        extra.insert(manager::ON_BEHALF_OF.into(), manager::client(request));
        let interfaces = [interface.into(), interface.replace("hw-", "hn-")];
        parameters.insert("name".into(), interfaces[1].clone());
        let next = Client::new(&self.options, &self.namespace, wanted, parameters);
        next.request(State::Up).await?;
        let pair = Rc::new(Pair {
            next,
            interfaces,
            joined: None.into(),
            closed: Notify::new(),
        });
        self.pairs
            .borrow_mut()
            .insert(interface.into(), pair.clone());
        tokio::task::spawn_local(pair.clone().run(self.tag));
        Ok(pair)
    }

    /// Ends the pairs whose devices were replaced, because their routes have disappeared with the
    /// old ones.
    pub(crate) fn check(&self, interfaces: &BTreeMap<String, u32>) {
        self.pairs.borrow_mut().retain(|_, pair| {
            if pair
                .joined
                .get()
                .is_some_and(|joined| Some(joined) != pair.indices(interfaces))
            {
                pair.closed.notify_one();
            }
            Rc::strong_count(pair) > 1
        });
    }

    pub(crate) fn close(&self, interface: &str) {
        if let Some(pair) = self.pairs.borrow_mut().remove(interface) {
            pair.closed.notify_one();
        }
    }
}

impl Pair {
    async fn run(self: Rc<Self>, tag: u16) {
        tokio::select! {
            Err(error) = self.join(tag) => tracing::warn!("cannot forward a wire: {error:#}"),
            _ = self.next.keep() => {}
            () = self.closed.notified() => {}
        }
        self.next.close().await;
        let [near, far] = &self.interfaces;
        let links = [near, far, &self.bridge()]
            .map(|name| format!("link delete {name}\n"))
            .concat();
        let rules = [near, near, far, far]
            .map(|name| format!("rule delete priority {tag} iif {name}\n"))
            .concat();
        for (family, lines) in [("-4", links + &rules), ("-6", rules)] {
            let _partly_gone =
                self.next
                    .namespace
                    .run("ip", &[family, "-force", "-batch", "-"], &lines);
        }
    }

    async fn join(&self, tag: u16) -> Result<()> {
        // The manager creates the interface towards the client after our reply.
        let appeared = async {
            loop {
                sleep(SHORT_POLL).await;
                if let Some(indices) = self.indices(&self.next.namespace.interfaces()?) {
                    return anyhow::Ok(indices);
                }
            }
        };
        let indices = timeout(CALL_TIMEOUT, appeared)
            .await
            .context("its interface has not appeared")??;
        self.joined.set(Some(indices));
        let [near, far] = &self.interfaces;
        let bridge = self.bridge();
        self.next.namespace.ip(&format!(
            "link set {near} group {tag} up\nlink set {far} group {tag}"
        ))?;
        if self.next.granted.borrow().payload == "ETHERNET" {
            return self.next.namespace.ip(&format!(
                "link add {bridge} group {tag} up type bridge mcast_snooping 0
                link set {near} master {bridge}
                link set {far} master {bridge}"
            ));
        }
        let direction = |(from, to, index): (&String, &String, u32)| {
            let table = FIRST_TABLE + index;
            format!(
                "route add default dev {to} table {table}
                rule add priority {tag} iif {from} table {table}
                rule add priority {tag} iif {from} blackhole\n"
            )
        };
        let lines = [(near, far, indices[0]), (far, near, indices[1])]
            .map(direction)
            .concat();
        for family in ["-4"]
            .into_iter()
            .chain(self.next.namespace.has_ipv6().then_some("-6"))
        {
            self.next
                .namespace
                .run("ip", &[family, "-batch", "-"], &lines)?;
        }
        Ok(())
    }

    fn indices(&self, all: &BTreeMap<String, u32>) -> Option<[u32; 2]> {
        Some([
            *all.get(&self.interfaces[0])?,
            *all.get(&self.interfaces[1])?,
        ])
    }

    fn bridge(&self) -> String {
        self.interfaces[0].replace("hw-", "hb-")
    }
}
