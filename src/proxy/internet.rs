//! The way from the guests of wires to the internet, through this machine's own network.
//!
//! ```text
//!   guest ⇄ its device ⇄ worker ⇄ a stack without addresses ⇄ a socket of the system ⇄ internet
//! ```
//!
//! The kernel forwards nothing, so no firewall rule is needed, and the sockets obey the kill switch
//! like any program's. Only the workers write to this stack, and only packets of our own guests, so
//! the machine does not become an exit.
//!
//! **Must never** reach this machine, one of its attached networks, or an address that is not
//! public.

use std::io::{self, ErrorKind};
use std::iter::once;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use arc_swap::ArcSwap;
use fastpath::GUEST_MTU;
use node::Zone;
use platform::device::Device;
use platform::nat64::{DISCOVERY_NAME, unmask};
use platform::sync::lock;
use platform::vwire::Surroundings;
use tokio::task::coop::consume_budget;
use wire::offload::{OFFLOAD_LENGTH, Offload};
use worker::Gateway;

use super::destination::Destination;
use super::gateway::ServedRoutes;
use super::limits::{ASSOCIATION_IDLE, NAT64_CACHE_TIME, ON_STACK};
use super::listening::Thread;
use super::{DialError, ServiceProxy, UpstreamDialer};
use crate::net::{Connection, Datagrams, Network};
use crate::reach::resolve::resolve;
use crate::stack::{self, Stack, StackDevice};
use crate::sync::Task;

/// Continues the TCP connections and UDP flows of guests. Dropping it closes them.
pub(crate) struct InternetGateway {
    device: Arc<Mutex<StackDevice>>,
    internet: Arc<Internet>,
    _tasks: [Arc<Task>; 3],
    /// The lock lets the workers share this struct.
    _thread: Mutex<Thread>,
}

impl InternetGateway {
    /// `deliver` gets each packet for a guest. `mesh_index` is the index of the node's interface.
    ///
    /// # Errors
    /// If the process cannot create a thread or a descriptor.
    pub(crate) fn start(
        mesh_index: u32,
        zone: Arc<ArcSwap<Zone>>,
        deliver: impl Fn(Offload, &[u8]) + Send + 'static,
    ) -> io::Result<Self> {
        let mut thread = Thread::start()?;
        let runtime = thread.runtime.clone();
        let _entered = runtime.enter();

        let (device, stack) = stack::open()?;
        let surroundings = Surroundings::open(mesh_index)?;
        let internet = Arc::new(Internet {
            routes: ServedRoutes::default(),
            surroundings,
            own: ArcSwap::default(),
            nat64_cache: None.into(),
        });
        internet.routes.set(stack.serve_everything(GUEST_MTU));

        let dialer = UpstreamDialer::new(Network::Stack(stack.clone()), zone);
        let common = ServiceProxy::by(vec![], dialer, &ON_STACK, ASSOCIATION_IDLE).common;
        let [tcp, udp] =
            thread.serve_gateway(&stack, &Destination::Internet(internet.clone()), &common)?;

        let device = Arc::new(Mutex::new(device));
        let replies = Task(runtime.spawn(pass_replies(stack, device.clone(), deliver)));
        Ok(Self {
            device,
            internet,
            _tasks: [tcp, udp, replies.into()],
            _thread: thread.into(),
        })
    }

    /// Replaces the addresses that a NAT gives this machine. They lead to its router, or back to
    /// the machine.
    pub(crate) fn set_public_addresses(&self, addresses: Vec<IpAddr>) {
        self.internet.own.store(addresses.into());
    }
}

impl Gateway for InternetGateway {
    fn send(&self, offload: Offload, packet: &[u8]) -> io::Result<usize> {
        lock(&self.device).send(offload, &mut once(packet))
    }
}

async fn pass_replies(
    stack: Stack,
    device: Arc<Mutex<StackDevice>>,
    deliver: impl Fn(Offload, &[u8]),
) {
    let mut buffer = vec![0; OFFLOAD_LENGTH + usize::from(u16::MAX)];
    loop {
        let received = lock(&device).recv(&mut buffer);
        match received {
            Ok((offload, length)) => deliver(offload, &buffer[OFFLOAD_LENGTH..][..length]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => stack.output().await,
            Err(_) => {}
        }
        consume_budget().await;
    }
}

/// The destinations of an exit, without this machine's attached networks.
#[derive(Debug)]
pub(super) struct Internet {
    routes: ServedRoutes,
    surroundings: Surroundings,
    /// This machine's addresses as the internet sees them.
    own: ArcSwap<Vec<IpAddr>>,
    /// The addresses of [`DISCOVERY_NAME`], and when they expire.
    nat64_cache: tokio::sync::Mutex<Option<(Instant, Vec<IpAddr>)>>,
}

impl Internet {
    pub(super) async fn connect(&self, dialled: SocketAddr) -> Result<Connection, DialError> {
        self.permit(dialled.ip())?;
        self.refuse_translated(dialled.ip()).await?;
        let connection = self.routes.connect(dialled).await?;
        // The machine may have received that address while the SYN was repeated.
        self.permit(dialled.ip()).map(|()| connection)
    }

    pub(super) async fn associate(&self, dialled: SocketAddr) -> Result<Datagrams, DialError> {
        self.permit(dialled.ip())?;
        self.refuse_translated(dialled.ip()).await?;
        self.routes.associate(dialled).await
    }

    /// Whether another datagram may be sent. A UDP socket follows its destination to this machine
    /// or to a new network.
    pub(super) fn still_permits(&self, destination: IpAddr) -> bool {
        !self.own.load().contains(&destination) && self.surroundings.is_routed_away(destination)
    }

    fn permit(&self, destination: IpAddr) -> Result<(), DialError> {
        let is_far = self.still_permits(destination) && !self.surroundings.is_near(destination);
        is_far
            .then_some(())
            .ok_or(DialError::NotRouted(destination))
    }

    /// A site's NAT64 can lead to private addresses. The node looks for one only while it lacks
    /// IPv4, so this asks the system's resolver, which obeys the kill switch.
    async fn refuse_translated(&self, destination: IpAddr) -> Result<(), DialError> {
        if destination.is_ipv4() {
            return Ok(());
        }
        let mut nat64_cache = self.nat64_cache.lock().await;
        nat64_cache.take_if(|(until, _)| *until <= platform::clock::now());
        let (_, discovered) = match &mut *nat64_cache {
            Some(known) => known,
            unknown => {
                let answer = resolve(&format!("{DISCOVERY_NAME}:0")).await;
                let addresses = answer.iter().map(SocketAddr::ip).collect();
                unknown.insert((platform::clock::now() + NAT64_CACHE_TIME, addresses))
            }
        };
        (unmask(discovered, destination) == destination)
            .then_some(())
            .ok_or(DialError::NotRouted(destination))
    }
}
