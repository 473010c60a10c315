//! The listeners for devices on the LAN. A port is open only while a device needs it, and only
//! in the LANs where that device was added.
//!
//! A device is a stranger until its CONNECT has the right password. Only then does the broker see
//! its connection.

mod authority;
pub(crate) mod survey;

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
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

use self::survey::{Site, Survey};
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
    survey: RefCell<Survey>,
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
            survey: RefCell::default(),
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
            self.refresh().await;
            let is_empty = devices.borrow_and_update().is_empty();
            tokio::select! {
                _ = devices.changed() => {}
                () = sleep(ADDRESS_INTERVAL), if !is_empty => {}
            }
        }
    }

    /// Looks where the machine is, and updates the listeners.
    pub(crate) async fn refresh(self: &Rc<Self>) {
        if !self.devices.watch().borrow().is_empty() {
            let here = self.locate().await;
            if let Err(error) = self.devices.settle(&here) {
                self.warn(
                    "cannot store the LAN of the devices".into(),
                    format!("{error:#}"),
                );
            }
        }
        self.update_listeners();
    }

    /// The LANs in which the machine is now.
    pub(crate) async fn locate(&self) -> BTreeSet<Site> {
        let earlier = self.survey.borrow().clone();
        self.survey.replace(earlier.renew().await);
        self.survey.borrow().sites()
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

    fn wanted_listeners(&self) -> BTreeSet<Listener> {
        let mut wanted = BTreeSet::new();
        for (name, device) in &*self.devices.watch().borrow() {
            let has_tls = device.rules.needs_tls;
            let port = self.settings.device_port(has_tls);
            let listener = |ip| Listener {
                address: SocketAddr::new(ip, port),
                has_tls,
            };
            wanted.extend(self.addresses_for(name, device).into_iter().map(listener));
        }
        wanted
    }

    fn addresses_for(&self, name: &str, device: &Device) -> Vec<IpAddr> {
        if !self.settings.lan_addresses.is_empty() {
            return self.settings.lan_addresses.clone();
        }

        let survey = self.survey.borrow();
        let sites = device.sites.clone().unwrap_or_default();
        if survey.sites().is_empty() {
            let text = "devices cannot connect: this machine has no private address, or its \
                router does not answer; connect it, or set HOPMESH_HUB_LAN_ADDRESSES";
            self.warn(text.into(), String::new());
        } else if survey.is_away_from(&sites) {
            let text = "a device cannot connect, because it was added in another LAN; if it has \
                moved, or the router is new, run `hopmesh hub device move`";
            self.warn(text.into(), name.into());
        }
        survey.addresses_in(&sites).collect()
    }

    /// Whether a client is in an attached LAN that has no device.
    fn is_foreign(&self, client: IpAddr) -> bool {
        self.settings.lan_addresses.is_empty()
            && (self.survey.borrow()).is_foreign(client, &self.devices.sites())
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
        if self.is_foreign(source.ip()) {
            return;
        }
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
