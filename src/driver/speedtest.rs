//! `hopmesh speedtest`: one TCP stream to a member's mesh address, so that the access policy and
//! its inbound filter apply.
//!
//! The client sends one byte, `u` for an upload or `d` for a download, and the server repeats it.
//! In a download, the server then sends zeros. In an upload the client does, and the server sends
//! the number of bytes so far five times a second, as 8 bytes, big-endian. The client ends the test
//! with a reset.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use platform::clock;
use platform::sync::lock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::watch;
use tokio::time::{interval, timeout};
use wire::limiter::Quota;
use worker::Shared;

use super::Driver;
use crate::net::Network;
use crate::proxy::Sender;
use crate::proxy::socket::{Flow, Incoming, ResetOnDrop, TcpListener};
use crate::sync::Task;

/// The TCP port of the server.
pub const PORT: u16 = platform::firewall::SPEEDTEST_PORT;
/// The longest test.
pub const DURATION_MAX: Duration = Duration::from_secs(60);
/// Time to connect, and for the server's answer. It includes finding a path.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of tests that a server runs at once.
const TESTS_MAX: usize = 6;
/// The same for one member, with its guests and subnets. The end of one test may overlap with the
/// start of the next.
const TESTS_PER_CLIENT_MAX: usize = 2;
/// Pause after the port could not be opened, for example because the address is not assigned yet.
const LISTEN_RETRY: Duration = Duration::from_secs(10);
const CHUNK_LENGTH: usize = 64 << 10;
const UPLOAD: u8 = b'u';
const DOWNLOAD: u8 = b'd';

/// The server at this machine's first mesh address. Dropping it ends its tests.
#[derive(Default)]
pub struct Server {
    address: Option<IpAddr>,
    /// The task, or else when to try again.
    serving: Option<Result<Task, Instant>>,
}

impl Server {
    /// Opens, moves or closes the port, as the driver's configuration and addresses say.
    pub fn configure(&mut self, driver: &Driver) {
        let address = if driver.settings.speedtest.enabled {
            driver.host.own_ips().first().copied()
        } else {
            None
        };

        let is_due = matches!(self.serving, Some(Err(retry)) if clock::now() >= retry);
        if std::mem::replace(&mut self.address, address) == address && !is_due {
            return;
        }
        // The stack listens at all addresses, whatever they become.
        if driver.is_userspace() && address.is_some() && matches!(self.serving, Some(Ok(_))) {
            return;
        }

        self.serving = address.map(|address| match listen(driver, address) {
            Ok(listener) => {
                let shared = Arc::downgrade(&driver.shared);
                Ok(Task(tokio::spawn(serve(listener, shared))))
            }
            Err(error) => {
                tracing::debug!(%address, %error, "cannot listen for speed tests");
                Err(clock::now() + LISTEN_RETRY)
            }
        });
    }
}

fn listen(driver: &Driver, address: IpAddr) -> io::Result<TcpListener> {
    if let Network::Stack(stack) = &driver.network {
        return stack.listen(PORT).map(TcpListener::Stack);
    }
    let mesh = platform::proxy::interfaces(driver.host.name())
        .into_iter()
        .next()
        .flatten();
    let listener = platform::proxy::listen((address, PORT).into(), mesh.as_deref())?;
    tokio::net::TcpListener::from_std(listener).map(TcpListener::System)
}

/// `shared` is weak, so that this task does not keep the sockets of a stopped node open.
async fn serve(listener: TcpListener, shared: Weak<Shared>) {
    let quota = Mutex::new(Quota::with_total(TESTS_PER_CLIENT_MAX, TESTS_MAX));
    let accept = |flow: Flow, incoming: Incoming, tests: &mut tokio::task::JoinSet<()>| {
        // A reset after the handshake means "busy". One before it would look like a closed port.
        if let Ok(client) = incoming.accept()
            && let Some(routes) = shared.upgrade().map(|it| it.tables.load().routes())
            && let Some(permit) = lock(&quota).acquire(Sender::of(flow.source.ip(), &routes))
        {
            tests.spawn(async {
                let _ended = timeout(DURATION_MAX + CONNECT_TIMEOUT, answer(client)).await;
                drop(permit);
            });
        }
    };
    listener.serve_all(accept).await;
}

async fn answer(mut client: ResetOnDrop) -> io::Result<()> {
    let (mut reader, mut writer) = split(client.connection());
    let direction = timeout(CONNECT_TIMEOUT, reader.read_u8()).await??;
    if ![UPLOAD, DOWNLOAD].contains(&direction) {
        return Ok(());
    }

    writer.write_u8(direction).await?;
    if direction == DOWNLOAD {
        return send_zeros(writer).await;
    }

    let total = watch::Sender::new(0);
    let report = async {
        let mut ticks = interval(REPORT_INTERVAL);
        loop {
            ticks.tick().await;
            let bytes = *total.borrow();
            writer.write_u64(bytes).await?;
        }
    };
    tokio::select! {
        ended = count(reader, &total) => ended,
        ended = report => ended,
    }
}

/// The direction of a test, as the client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// To the other machine.
    Upload,
    /// From the other machine.
    Download,
}

/// The result of a test so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The time since its start.
    pub elapsed: Duration,
    /// The bytes that have arrived.
    pub bytes: u64,
}

/// A running test. Dropping it ends the test.
pub struct Test {
    start: Instant,
    total: watch::Receiver<u64>,
    transfer: Task<io::Result<()>>,
    direction: Direction,
}

impl Test {
    /// Starts a test against the member with this mesh address.
    ///
    /// # Errors
    /// Those of a connection. `ConnectionReset` if the server is busy, and `InvalidData` if it is
    /// another program.
    pub async fn start(
        network: &Network,
        address: IpAddr,
        direction: Direction,
    ) -> io::Result<Self> {
        let byte = if direction == Direction::Upload {
            UPLOAD
        } else {
            DOWNLOAD
        };

        let open = async {
            let mut server =
                ResetOnDrop::new(network.connect(SocketAddr::new(address, PORT)).await?);
            server.connection().write_u8(byte).await?;
            let is_understood = server.connection().read_u8().await? == byte;
            if is_understood {
                Ok(server)
            } else {
                Err(io::Error::from(ErrorKind::InvalidData))
            }
        };
        let mut server = timeout(CONNECT_TIMEOUT, open).await??;

        let (counter, total) = watch::channel(0);
        let transfer = Task(tokio::spawn(async move {
            let (mut reader, writer) = split(server.connection());
            if direction == Direction::Download {
                return count(reader, &counter).await;
            }

            let reports = async {
                loop {
                    counter.send_replace(reader.read_u64().await?);
                }
            };
            tokio::select! {
                ended = send_zeros(writer) => ended,
                ended = reports => ended,
            }
        }));

        Ok(Self {
            start: clock::now(),
            total,
            transfer,
            direction,
        })
    }

    /// Waits for a fraction of a second, and returns the progress.
    ///
    /// # Errors
    /// If the connection has ended. Do not call this again then.
    pub async fn next(&mut self) -> io::Result<Progress> {
        // The total of an upload is only as fresh as the latest report.
        let reported = async {
            if self.direction == Direction::Download || self.total.changed().await.is_err() {
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
        };
        tokio::select! {
            ended = &mut self.transfer.0 => return Err(ended?.err().unwrap_or_else(|| ErrorKind::UnexpectedEof.into())),
            _ = timeout(5 * REPORT_INTERVAL, reported) => {}
        }
        Ok(Progress {
            elapsed: clock::now() - self.start,
            bytes: *self.total.borrow_and_update(),
        })
    }
}

async fn send_zeros(mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
    let zeros = vec![0; CHUNK_LENGTH];
    loop {
        writer.write_all(&zeros).await?;
        // The node runs on this thread too, and must not wait for a fast link.
        tokio::task::yield_now().await;
    }
}

/// Reads until the end, and adds the number of bytes to `total`.
async fn count(mut reader: impl AsyncRead + Unpin, total: &watch::Sender<u64>) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_LENGTH];
    while let length @ 1.. = reader.read(&mut buffer).await? {
        total.send_modify(|total| *total += length as u64);
        tokio::task::yield_now().await;
    }
    Ok(())
}
