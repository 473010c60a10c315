//! A simulated UPnP router, with quirks of real ones that miniupnpd lacks.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use tokio::time::sleep;

use super::house::{GATEWAY, HOME, House, OUTSIDE, PORT, SHORT_S};
use crate::reach::port_mapping::Protocol;

const SERVICE: &str = "urn:schemas-upnp-org:service:WANIPConnection:1";
/// Another device in the LAN.
const STRANGER: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 99);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quirk {
    /// The first of two services is down, but still reports its former address.
    FirstLineIsDown,
    /// The first service leads to the provider's private network.
    FirstLineIsPrivate,
    /// It answers a renewal with error 718.
    RefusesRepeats,
    /// It answers a search after 2.9 s, and each request after 0.8 s.
    IsSlow,
    /// Another device answers first, and then the router with a description without WAN services.
    OthersAnswerFirst,
}

struct Router {
    quirk: Quirk,
    /// The internal port for each service and external port.
    mappings: Mutex<BTreeMap<(String, u16), u16>>,
}

#[test]
#[ignore = "needs root"]
fn the_same_port_is_mapped_and_renewed_despite_every_quirk() {
    for quirk in [
        Quirk::FirstLineIsDown,
        Quirk::FirstLineIsPrivate,
        Quirk::RefusesRepeats,
        Quirk::IsSlow,
        Quirk::OthersAnswerFirst,
    ] {
        println!("{quirk:?}");
        let house = House::new();
        let router = start(&house, quirk);
        let mut actor = house.actor(SHORT_S, &[Protocol::Upnp], HOME);
        for _ in 0..2 {
            assert_eq!(house.mapped(&mut actor).external, (OUTSIDE, PORT).into());
            let expected = [(("/main".to_owned(), PORT), PORT)].into();
            assert_eq!(*router.mappings.lock().unwrap(), expected);
        }
        house.close(actor);
        assert!(router.mappings.lock().unwrap().is_empty());
    }
}

/// Runs the router on the runtime of the house.
fn start(house: &House, quirk: Quirk) -> Arc<Router> {
    house.router.ip(&format!("addr add {STRANGER}/24 dev lan"));
    let (ssdp, stranger, http) = house.router.enter(|| {
        let udp = |ip| UdpSocket::bind((ip, 1900)).unwrap();
        let http = TcpListener::bind((GATEWAY, 80)).unwrap();
        (udp(GATEWAY), udp(STRANGER), http)
    });
    ssdp.set_nonblocking(true).unwrap();
    http.set_nonblocking(true).unwrap();

    let mappings = Mutex::default();
    let router = Arc::new(Router { quirk, mappings });
    let web = axum::Router::new().fallback(answer);
    let web = web.with_state(router.clone());
    house.runtime.spawn(async {
        let http = tokio::net::TcpListener::from_std(http).unwrap();
        axum::serve(http, web).await
    });
    house.runtime.spawn(async move {
        let ssdp = tokio::net::UdpSocket::from_std(ssdp).unwrap();
        let (_, from): (_, SocketAddr) = ssdp.recv_from(&mut [0; 500]).await.unwrap();
        let reply = |ip, path| format!("HTTP/1.1 200 OK\r\nLocation: http://{ip}/{path}\r\n\r\n");
        if quirk == Quirk::IsSlow {
            sleep(Duration::from_millis(2900)).await;
        }
        if quirk == Quirk::OthersAnswerFirst {
            let [foreign, media] = [reply(STRANGER, "igd"), reply(GATEWAY, "media")];
            stranger.send_to(foreign.as_bytes(), from).unwrap();
            ssdp.send_to(media.as_bytes(), from).await.unwrap();
        }
        let own = reply(GATEWAY, "igd");
        ssdp.send_to(own.as_bytes(), from).await.unwrap();
    });
    router
}

async fn answer(
    State(router): State<Arc<Router>>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> String {
    if router.quirk == Quirk::IsSlow {
        sleep(Duration::from_millis(800)).await;
    }
    let Some(action) = headers.get("SOAPAction") else {
        return router.description(uri.path());
    };

    let (_, action) = action.to_str().unwrap().split_once('#').unwrap();
    let action = action.trim_end_matches('"');
    let content = match router.call(uri.path(), action, &body) {
        Ok(fields) => format!("<{action}Response>{fields}</{action}Response>"),
        Err(code) => format!(
            "<Fault><detail><UPnPError><errorCode>{code}</errorCode>\
             <errorDescription>no</errorDescription></UPnPError></detail></Fault>"
        ),
    };
    format!("<Envelope><Body>{content}</Body></Envelope>")
}

impl Router {
    fn description(&self, path: &str) -> String {
        let lines: &[&str] = match self.quirk {
            _ if path == "/media" => &[],
            Quirk::FirstLineIsDown | Quirk::FirstLineIsPrivate => &["other", "main"],
            Quirk::RefusesRepeats | Quirk::IsSlow | Quirk::OthersAnswerFirst => &["main"],
        };
        let service = |line| {
            format!(
                "<service><serviceType>{SERVICE}</serviceType>\
                 <controlURL>{line}</controlURL></service>"
            )
        };
        let services: String = lines.iter().map(service).collect();
        format!("<root><device><serviceList>{services}</serviceList></device></root>")
    }

    /// The fields of the response, or an error code.
    fn call(&self, line: &str, action: &str, body: &str) -> Result<String, u16> {
        let number = |name: &str| {
            let (_, rest) = body.split_once(&format!("<{name}>")).unwrap();
            rest.split('<').next().unwrap().parse::<u16>().unwrap()
        };
        let key = || (line.to_owned(), number("NewExternalPort"));
        let field = |name: &str, value: &str| format!("<{name}>{value}</{name}>");
        let has = |quirk| line == "/other" && self.quirk == quirk;

        let mut mappings = self.mappings.lock().unwrap();
        match action {
            "GetStatusInfo" if has(Quirk::FirstLineIsDown) => {
                Ok(field("NewConnectionStatus", "Disconnected"))
            }
            "GetStatusInfo" => Ok(field("NewConnectionStatus", "Connected")),
            "GetExternalIPAddress" if has(Quirk::FirstLineIsPrivate) => {
                Ok(field("NewExternalIPAddress", "10.1.2.3"))
            }
            "GetExternalIPAddress" => Ok(field("NewExternalIPAddress", &OUTSIDE.to_string())),
            "AddPortMapping" => match mappings.insert(key(), number("NewInternalPort")) {
                Some(_) if self.quirk == Quirk::RefusesRepeats => Err(718),
                Some(_) | None => Ok(String::new()),
            },
            "GetSpecificPortMappingEntry" => {
                let port = mappings.get(&key()).ok_or(714_u16)?.to_string();
                let client = field("NewInternalClient", &HOME.to_string());
                Ok(field("NewInternalPort", &port) + &client)
            }
            "DeletePortMapping" => mappings.remove(&key()).map(|_| String::new()).ok_or(714),
            _ => Err(401),
        }
    }
}
