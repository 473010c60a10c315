//! The listeners for devices on the LAN. A port is open only while a device needs it.
//!
//! A device is a stranger until its CONNECT has the right password. Only then does the broker see
//! its connection.

mod authority;

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Result;
use bytes::BytesMut;
use hub_broker::{Login, NotMqtt};
use hub_engine::Report;
use sdk::Quota;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use crate::access::Subject;
use crate::clients::{self, Clients, Refusal};
use crate::devices::{self, Device, Devices};
use crate::limits::{
    ADDRESS_INTERVAL, LOGIN_PENALTY, LOGIN_TIMEOUT, LOGINS_MAX, NAME_MAX, PASSWORD_CHECKS_MAX,
    SOURCE_LOGINS_MAX,
};
use crate::reports::Reports;
use crate::settings::Settings;

/// The name in the log for a connection that has not named a known device.
const STRANGER: &str = "a client on the LAN";

pub(crate) struct Lan {
    pub(crate) devices: Devices,
    settings: Settings,
    authority: PathBuf,
    clients: Rc<Clients>,
    reports: Rc<Reports>,
    /// Dropping a set closes its listener.
    listeners: RefCell<BTreeMap<Listener, JoinSet<()>>>,
    /// The connections that have not logged in yet, by source.
    logins: Quota<IpAddr>,
    /// The same connections, oldest first. Dropping a sender ends its connection.
    waiting: RefCell<VecDeque<(IpAddr, oneshot::Sender<()>)>>,
    /// A check of a password keeps its permit even if its connection ends.
    checks: Arc<Semaphore>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) has_tls: bool,
}

/// The stream of a device, with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// A device that has logged in.
struct Admitted {
    name: String,
    device: Device,
    /// See [`devices::fingerprint`].
    fingerprint: u32,
    stream: Box<dyn Stream>,
    /// The bytes that were read from the stream.
    read: BytesMut,
}

impl Lan {
    pub(crate) fn open(
        directory: &Path,
        settings: Settings,
        clients: Rc<Clients>,
        reports: Rc<Reports>,
    ) -> Result<Self> {
        Ok(Self {
            devices: Devices::open(&directory.join("devices.json"))?,
            settings,
            authority: directory.join("authority.json"),
            clients,
            reports,
            listeners: RefCell::default(),
            logins: Quota::new(SOURCE_LOGINS_MAX),
            waiting: RefCell::default(),
            checks: Arc::new(Semaphore::new(PASSWORD_CHECKS_MAX)),
        })
    }

    /// Follows the devices and the machine's addresses.
    pub(crate) async fn run(self: &Rc<Self>) -> ! {
        let mut devices = self.devices.watch();
        loop {
            self.update_listeners();
            let is_empty = devices.borrow_and_update().is_empty();
            tokio::select! {
                _ = devices.changed() => {}
                () = sleep(ADDRESS_INTERVAL), if !is_empty => {}
            }
        }
    }

    /// Opens and closes listeners as the devices need them.
    pub(crate) fn update_listeners(self: &Rc<Self>) {
        let wanted = self.wanted_listeners();
        let mut listeners = self.listeners.borrow_mut();
        listeners.retain(|listener, _| wanted.contains(listener));
        for listener in wanted {
            if listeners.contains_key(&listener) {
                continue;
            }
            match self.listen(listener) {
                Ok(task) => drop(listeners.insert(listener, task)),
                Err(error) => self.warn(
                    format!(
                        "cannot listen for devices on {}: find the port's user with `ss -tlnp`",
                        listener.address
                    ),
                    format!("{error:#}"),
                ),
            }
        }
    }

    /// The listeners that are open.
    pub(crate) fn listeners(&self) -> Vec<Listener> {
        self.listeners.borrow().keys().copied().collect()
    }

    /// The certificate that devices with TLS must trust, in PEM.
    pub(crate) fn certificate(&self) -> Result<String> {
        Ok(authority::open(&self.authority)?.pem())
    }

    fn wanted_listeners(&self) -> Vec<Listener> {
        let devices = self.devices.watch();
        let mut ports = vec![
            (self.settings.mqtt_port, false),
            (self.settings.tls_port, true),
        ];
        ports.retain(|(_, has_tls)| {
            devices
                .borrow()
                .values()
                .any(|device| device.rules.needs_tls == *has_tls)
        });
        if ports.is_empty() {
            return vec![];
        }
        let chosen = &self.settings.lan_addresses;
        let addresses = if chosen.is_empty() {
            lan_addresses()
        } else {
            chosen.clone()
        };
        if addresses.is_empty() {
            let text = "devices cannot connect: this machine has no private address; set \
                HOPMESH_HUB_LAN_ADDRESSES";
            self.warn(text.into(), String::new());
        }
        let listeners = |ip| {
            ports.iter().map(move |&(port, has_tls)| Listener {
                address: SocketAddr::new(ip, port),
                has_tls,
            })
        };
        addresses.into_iter().flat_map(listeners).collect()
    }

    fn listen(self: &Rc<Self>, listener: Listener) -> Result<JoinSet<()>> {
        let acceptor =
            || authority::acceptor(&authority::open(&self.authority)?, listener.address.ip());
        let tls = listener.has_tls.then(acceptor).transpose()?;
        let socket = sdk::bind(listener.address)?;
        tracing::info!("listening for devices on {}", listener.address);
        let lan = self.clone();
        let mut task = JoinSet::new();
        task.spawn_local(sdk::accept(socket, async move |stream| {
            lan.accept(stream, tls.as_ref()).await
        }));
        Ok(task)
    }

    async fn accept(&self, stream: TcpStream, tls: Option<&TlsAcceptor>) {
        let Ok(source) = clients::keep_alive(&stream).and_then(|()| stream.peer_addr()) else {
            return;
        };
        let refuse = |refusal| {
            self.clients
                .refuse(refusal, STRANGER, format!("from {}", source.ip()))
        };
        let Some(permit) = self.logins.acquire(source.ip()) else {
            return refuse(Refusal::Logins);
        };
        let admitted = tokio::select! {
            admitted = self.log_in(stream, tls, source.ip()) => admitted,
            () = self.displaced(source.ip()) => return refuse(Refusal::Logins),
            () = sleep(LOGIN_TIMEOUT) => return refuse(Refusal::Silent),
        };
        drop(permit);
        let Some(Admitted {
            name,
            device,
            fingerprint,
            stream,
            read,
        }) = admitted
        else {
            return;
        };

        let subject = Subject::Device {
            name: name.clone(),
            grants: device.rules.grants(),
        };
        let Some(_permit) = self.clients.acquire(&subject) else {
            return;
        };
        self.clients.set_fingerprint(&subject, fingerprint);
        let mut devices = self.devices.watch();
        tokio::select! {
            biased;
            _ = devices.wait_for(|devices| devices.get(&name) != Some(&device)) => {}
            () = self.clients.serve_mqtt(&subject, stream, read) => {}
        }
    }

    /// Returns when this connection has to make room: it is the oldest one of the source that has
    /// the most. Idle strangers thus cannot keep devices out.
    async fn displaced(&self, source: IpAddr) {
        let (sender, dropped) = oneshot::channel();
        {
            let mut waiting = self.waiting.borrow_mut();
            waiting.retain(|(_, sender)| !sender.is_closed());
            if waiting.len() >= LOGINS_MAX {
                let load = |at: &usize| Reverse(self.logins.taken_by(&waiting[*at].0));
                let busiest = (0..waiting.len()).min_by_key(load);
                drop(busiest.and_then(|at| waiting.remove(at)));
            }
            waiting.push_back((source, sender));
        }
        let _never_sent = dropped.await;
    }

    async fn log_in(
        &self,
        stream: TcpStream,
        tls: Option<&TlsAcceptor>,
        source: IpAddr,
    ) -> Option<Admitted> {
        let refuse = |refusal| {
            self.clients
                .refuse(refusal, STRANGER, format!("from {source}"))
        };
        let mut stream: Box<dyn Stream> = match tls {
            Some(tls) => Box::new(
                tls.accept(stream)
                    .await
                    .inspect_err(|_| refuse(Refusal::Tls))
                    .ok()?,
            ),
            None => Box::new(stream),
        };
        let mut read = BytesMut::new();
        let login = loop {
            stream
                .read_buf(&mut read)
                .await
                .ok()
                .filter(|count| *count > 0)?;
            if let Some(login) = Login::parse(&read)
                .inspect_err(|NotMqtt| refuse(Refusal::NotMqtt))
                .ok()?
            {
                break login;
            }
        };
        let Login {
            name,
            password,
            refusal: connack,
        } = login;
        match self.authenticate(&name, password, tls.is_some()).await {
            Ok((device, fingerprint)) => {
                return Some(Admitted {
                    name,
                    device,
                    fingerprint,
                    stream,
                    read,
                });
            }
            Err(Refusal::UnknownDevice) if name.is_empty() => refuse(Refusal::NoUserName),
            Err(Refusal::UnknownDevice) => {
                let detail = format!(
                    "{:?} from {source}",
                    &name[..name.floor_char_boundary(NAME_MAX)]
                );
                self.clients
                    .refuse(Refusal::UnknownDevice, STRANGER, detail);
            }
            Err(refusal) => self.clients.refuse(
                refusal,
                &format!("the device {name}"),
                format!("from {source}"),
            ),
        }
        // The connection keeps its permit meanwhile, which limits the guesses of each source.
        sleep(LOGIN_PENALTY).await;
        let _gone = stream.write_all(&connack).await;
        let _gone = stream.shutdown().await;
        None
    }

    /// Returns the device and its fingerprint.
    async fn authenticate(
        &self,
        name: &str,
        password: Vec<u8>,
        has_tls: bool,
    ) -> Result<(Device, u32), Refusal> {
        let device = self
            .devices
            .watch()
            .borrow()
            .get(name)
            .cloned()
            .ok_or(Refusal::UnknownDevice)?;
        if device.rules.needs_tls && !has_tls {
            return Err(Refusal::NeedsTls);
        }
        let permit = self.checks.clone().acquire_owned().await;
        let name = name.to_owned();
        let check = move || {
            let _permit = permit;
            let is_right = device.has_password(&password);
            is_right.then(|| (device, devices::fingerprint(&name, &password)))
        };
        let verified = spawn_blocking(check).await;
        verified.ok().flatten().ok_or(Refusal::Password)
    }

    fn warn(&self, text: String, detail: String) {
        self.reports.add(Report::new(text, detail, true));
    }
}

/// The private addresses (RFC 1918, RFC 4193) of all interfaces but tunnels, such as those of
/// Hopmesh.
fn lan_addresses() -> Vec<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let addresses = interfaces
        .iter()
        .filter(|interface| !interface.is_p2p())
        .map(if_addrs::Interface::ip);
    let is_private = |address: &IpAddr| match address {
        IpAddr::V4(address) => address.is_private(),
        IpAddr::V6(address) => address.is_unique_local(),
    };
    addresses.filter(is_private).collect()
}
