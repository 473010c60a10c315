//! A browser, a gateway, an owner and a service on loopback.

use std::future::pending;
use std::net::Ipv4Addr;
use std::rc::Rc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, LocalSet, spawn_local, yield_now};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::NamedGroup;

use super::{Authority, DOMAIN, SECRET};
use crate::limits::PREFIX_CONNECTIONS_MAX;
use crate::token::Token;
use crate::{Browser, Certificate, Denial, Gateway, Slots, serve_tunnel};

struct Site {
    authority: Authority,
    certificate: Rc<Certificate>,
    gateway: Rc<Gateway>,
    owner: JoinHandle<()>,
    /// The admitted browsers with the service's ends of their connections.
    admitted: mpsc::UnboundedReceiver<(Browser, TcpStream)>,
}

/// The client's address ends with `host`.
async fn connected_pair(host: u8) -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpSocket::new_v4().unwrap();
    client
        .bind((Ipv4Addr::new(127, 0, 0, host), 0).into())
        .unwrap();
    let client = client
        .connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    (client, listener.accept().await.unwrap().0)
}

async fn read_head(stream: &mut (impl AsyncReadExt + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

/// The headers of a browser that has opened the share.
fn headers(browser: u8) -> String {
    format!(
        "Host: {DOMAIN}\r\nCookie: __Host-hopmesh={}.{}",
        SECRET.token(),
        Token([browser; 16])
    )
}

impl Site {
    async fn start(verdict: Result<(), Denial>) -> Self {
        Self::with(Gateway::default(), verdict).await
    }

    async fn with(gateway: Gateway, verdict: Result<(), Denial>) -> Self {
        let authority = Authority::new();
        let certificate = Rc::new(authority.issue(DOMAIN, 3000));
        let gateway = Rc::new(gateway);
        let (sender, admitted) = mpsc::unbounded_channel();
        let admit = async move |browser| {
            verdict?;
            let (ours, service) = connected_pair(1).await;
            sender.send((browser, service)).unwrap();
            Ok((ours, pending()))
        };
        let (ours, theirs) = duplex(1 << 16);
        let owner = spawn_local(async move { drop(serve_tunnel(ours, admit).await) });
        let own = gateway.clone();
        spawn_local(async move { own.serve_owner(SECRET, theirs, pending()).await });
        let site = Self {
            authority,
            certificate,
            gateway,
            owner,
            admitted,
        };
        while site
            .status(&SECRET.path(), &format!("Host: {DOMAIN}"))
            .await
            != 200
        {
            yield_now().await;
        }
        site
    }

    /// Returns the browser's end of a new connection, and the gateway's task for it.
    async fn connect(&self, host: u8) -> (TcpStream, JoinHandle<std::io::Result<()>>) {
        let (browser, accepted) = connected_pair(host).await;
        (
            browser,
            spawn_local(
                self.gateway
                    .clone()
                    .serve_browser(accepted, self.certificate.clone()),
            ),
        )
    }

    async fn get(&self, path: &str, headers: &str) -> TlsStream<TcpStream> {
        self.get_from(1, path, headers).await
    }

    async fn get_from(&self, host: u8, path: &str, headers: &str) -> TlsStream<TcpStream> {
        let mut browser = self
            .authority
            .trusted()
            .connect(DOMAIN, vec![], self.connect(host).await.0)
            .await
            .unwrap();
        browser
            .write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        browser
    }

    async fn status(&self, path: &str, headers: &str) -> u16 {
        read_head(&mut self.get(path, headers).await).await[9..12]
            .parse()
            .unwrap()
    }

    /// Opens a WebSocket, and returns the ends of the browser and the service.
    async fn websocket(&mut self) -> (TlsStream<TcpStream>, TcpStream) {
        const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket";
        let mut browser = self.get("/", &format!("{}\r\n{UPGRADE}", headers(1))).await;
        let (_, mut service) = self.admitted.recv().await.unwrap();
        read_head(&mut service).await;
        service
            .write_all(format!("HTTP/1.1 101 Switching\r\n{UPGRADE}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        read_head(&mut browser).await;
        browser.write_u8(7).await.unwrap();
        assert_eq!(service.read_u8().await.unwrap(), 7);
        (browser, service)
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    LocalSet::new().block_on(&runtime, test);
}

#[test]
fn a_request_with_the_cookie_reaches_the_service() {
    run(async {
        let mut site = Site::start(Ok(())).await;
        let mut ids = vec![];
        for number in [1, 1, 2] {
            let mut stream = site.get("/page", &headers(number)).await;
            let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap();
            assert_eq!(group.name(), NamedGroup::X25519MLKEM768);
            let (browser, mut service) = site.admitted.recv().await.unwrap();
            let request = read_head(&mut service).await;
            assert!(
                request.starts_with("GET /page ") && !request.contains("hopmesh"),
                "{request}"
            );
            service
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .await
                .unwrap();
            assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 204"));
            assert!(browser.address.is_loopback() && browser.id != [number; 16]);
            ids.push(browser.id);
        }
        assert!(
            ids[0] == ids[1] && ids[1] != ids[2],
            "each browser must be one use"
        );
    });
}

#[test]
fn other_requests_never_reach_the_owner() {
    run(async {
        let site = Site::start(Ok(())).await;
        let host = format!("Host: {DOMAIN}");
        let guess = Token([9; 16]).to_string();
        assert_eq!(site.status("/", &host).await, 404);
        assert_eq!(site.status(&format!("/.hopmesh/{guess}"), &host).await, 404);
        assert_eq!(
            site.status(
                "/",
                &headers(1).replace(&SECRET.token().to_string(), &guess)
            )
            .await,
            404
        );
        assert_eq!(
            site.status("/", &headers(1).replace(DOMAIN, "intranet"))
                .await,
            404
        );
        assert_eq!(
            site.status("/", &format!("{}\r\nService-Worker: script", headers(1)))
                .await,
            501
        );
        assert!(site.admitted.is_empty());
    });
}

#[test]
fn the_browser_learns_why_the_owner_has_refused_it() {
    run(async {
        for (denial, status) in [
            (Denial::Unknown, 404),
            (Denial::UsedUp, 403),
            (Denial::Unavailable, 502),
        ] {
            assert_eq!(
                Site::start(Err(denial))
                    .await
                    .status("/", &headers(1))
                    .await,
                status
            );
        }
    });
}

#[test]
fn the_end_of_the_tunnel_ends_its_connections_and_its_link() {
    run(async {
        let mut site = Site::start(Ok(())).await;
        let (mut browser, mut service) = site.websocket().await;
        site.owner.abort();
        assert!(browser.read_u8().await.is_err() && service.read_u8().await.is_err());
        while site
            .status(&SECRET.path(), &format!("Host: {DOMAIN}"))
            .await
            != 404
        {
            yield_now().await;
        }
    });
}

#[test]
fn a_service_that_ignores_the_close_keeps_no_socket_of_the_owner() {
    run(async {
        let (sender, mut admitted) = mpsc::unbounded_channel();
        let admit = async move |_| {
            let (ours, service) = connected_pair(1).await;
            let (permit, released) = mpsc::channel::<()>(1);
            sender.send((service, released)).unwrap();
            Ok((ours, async move { permit.closed().await }))
        };
        let (ours, theirs) = duplex(1 << 16);
        spawn_local(serve_tunnel(ours, admit));
        let (mut tunnel, driver) = crate::tunnel::Tunnel::new(theirs).await.unwrap();
        spawn_local(driver);
        let stream = tunnel
            .open(Browser {
                id: [1; 16],
                address: [192, 0, 2, 1].into(),
            })
            .await
            .unwrap();
        let (mut service, mut released) = admitted.recv().await.unwrap();
        let mut stream = hyper_util::rt::TokioIo::new(stream);
        stream.shutdown().await.unwrap();
        assert!(service.read_u8().await.is_err());
        assert_eq!(
            released.try_recv(),
            Err(mpsc::error::TryRecvError::Disconnected)
        );
    });
}

#[test]
fn one_address_has_a_limited_number_of_connections() {
    run(async {
        let site = Site::start(Ok(())).await;
        let mut held = vec![];
        for _ in 0..PREFIX_CONNECTIONS_MAX {
            held.push(site.connect(1).await);
        }
        let (_browser, task) = site.connect(1).await;
        assert_eq!(
            task.await.unwrap().unwrap_err().kind(),
            std::io::ErrorKind::QuotaExceeded
        );
    });
}

#[test]
fn a_full_gateway_admits_a_new_address_and_strangers_displace_no_browser() {
    run(async {
        let mut gateway = Gateway::default();
        [gateway.strangers, gateway.browsers] = [(); 2].map(|()| Slots::new(4, 4));
        let mut site = Site::with(gateway, Ok(())).await;
        let mut websockets = vec![];
        for _ in 0..4 {
            websockets.push(site.websocket().await);
        }
        let mut strangers = vec![];
        for host in [2, 2, 3, 3] {
            strangers.push(site.connect(host).await);
        }

        let _newcomer = site.get_from(4, "/", &headers(2)).await;
        site.admitted.recv().await.unwrap();
        let (mut newest, _service) = websockets.pop().unwrap();
        assert!(newest.read_u8().await.is_err());
        for (browser, service) in &mut websockets {
            browser.write_u8(8).await.unwrap();
            assert_eq!(service.read_u8().await.unwrap(), 8);
        }
    });
}
