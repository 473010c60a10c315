//! The router's WAN services: reads their list, and makes the calls that `igd-next` lacks.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use igd_next::aio::tokio::Tokio;
use igd_next::aio::{Gateway, Provider};
use url::{Position, Url};
use xml::reader::{EventReader, XmlEvent};

use super::address_of;
use crate::reach::limits::{DESCRIPTION_LENGTH_MAX, WAN_SERVICES_MAX};
use crate::reach::port_mapping::RouterResponse;

/// The services that map ports.
const WAN_SERVICES: [&str; 3] = [
    "urn:schemas-upnp-org:service:WANIPConnection:2",
    "urn:schemas-upnp-org:service:WANIPConnection:1",
    "urn:schemas-upnp-org:service:WANPPPConnection:1",
];
/// The arguments that add a mapping, in the order of the specifications. The first three identify
/// it.
const ARGUMENTS: [&str; 8] = [
    "NewRemoteHost",
    "NewExternalPort",
    "NewProtocol",
    "NewInternalPort",
    "NewInternalClient",
    "NewEnabled",
    "NewPortMappingDescription",
    "NewLeaseDuration",
];

/// The texts of XML elements, by their names without a prefix.
pub(super) type Fields = BTreeMap<String, String>;

/// Downloads a device description, and returns its WAN services.
pub(super) async fn list(location: &Url) -> Result<Vec<Gateway<Tokio>>, RouterResponse> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let uri = location.as_str().parse().map_err(RouterResponse::refused)?;
    let response = client.get(uri).await.map_err(RouterResponse::refused)?;
    let body = Limited::new(response.into_body(), DESCRIPTION_LENGTH_MAX);
    let body = body.collect().await.map_err(RouterResponse::refused)?;

    let (services, rest) = parse(&body.to_bytes());
    let base = rest.get("URLBase").and_then(|base| base.parse().ok());
    let base: &Url = base.as_ref().unwrap_or(location);
    let usable = services.iter().filter_map(|it| wan_service(it, base));
    let router = address_of(location).map(|address| address.ip());
    let own = usable.filter(|service| Some(service.addr.ip()) == router);
    Ok(own.take(WAN_SERVICES_MAX).collect())
}

fn wan_service(fields: &Fields, base: &Url) -> Option<Gateway<Tokio>> {
    let service_type = fields.get("serviceType")?;
    let version = WAN_SERVICES.iter().position(|it| it == service_type)?;
    let control = base.join(fields.get("controlURL")?).ok()?;

    let action = |name: &str, count: usize| {
        let arguments = ARGUMENTS[..count].iter().map(ToString::to_string);
        (name.to_owned(), arguments.collect())
    };
    let mut actions = HashMap::from([action("AddPortMapping", 8), action("DeletePortMapping", 3)]);
    if version == 0 {
        actions.extend([action("AddAnyPortMapping", 8)]);
    }

    Some(Gateway {
        addr: address_of(&control)?,
        root_url: String::new(),
        control_url: control[Position::BeforePath..Position::AfterQuery].to_owned(),
        control_schema_url: String::new(),
        control_schema: actions,
        service_type: service_type.clone(),
        provider: Tokio,
    })
}

/// Whether a service says that its line is down.
pub(super) async fn is_down(service: &Gateway<Tokio>) -> bool {
    let answer = call(service, "GetStatusInfo", "").await.unwrap_or_default();
    let status = answer.get("NewConnectionStatus");
    status.is_some_and(|status| !["Connected", "Up"].contains(&status.as_str()))
}

/// The address to which the router forwards an external UDP port, if it does and tells.
pub(super) async fn target_of(
    service: &Gateway<Tokio>,
    port: u16,
) -> Result<Option<SocketAddr>, RouterResponse> {
    let arguments = format!(
        "<NewRemoteHost></NewRemoteHost><NewExternalPort>{port}</NewExternalPort>\
         <NewProtocol>UDP</NewProtocol>"
    );
    let answer = call(service, "GetSpecificPortMappingEntry", &arguments).await?;
    let client = answer.get("NewInternalClient");
    let target = client.zip(answer.get("NewInternalPort"));
    Ok(target.and_then(|(client, port)| format!("{client}:{port}").parse().ok()))
}

/// Calls an action with SOAP. Returns the fields of its response, or of the router's error.
pub(super) async fn call(
    service: &Gateway<Tokio>,
    action: &str,
    arguments: &str,
) -> Result<Fields, RouterResponse> {
    let kind = &service.service_type;
    let body = format!(
        "<?xml version=\"1.0\"?>\n\
         <s:Envelope xmlns:s=\"http://schemas.xmlsoap.org/soap/envelope/\" \
         s:encodingStyle=\"http://schemas.xmlsoap.org/soap/encoding/\"><s:Body>\
         <u:{action} xmlns:u=\"{kind}\">{arguments}</u:{action}></s:Body></s:Envelope>"
    );
    let url = format!("http://{}{}", service.addr, service.control_url);
    let answer = Tokio::send_async(&url, &format!("\"{kind}#{action}\""), &body).await;
    Ok(parse(answer.map_err(RouterResponse::refused)?.as_bytes()).1)
}

/// The fields of each `service` element, and all other fields. Stops at the first mistake.
fn parse(document: &[u8]) -> (Vec<Fields>, Fields) {
    let (mut services, mut rest) = (vec![], Fields::new());
    let mut service = None;
    let mut text = String::new();
    for event in EventReader::new(document).into_iter().map_while(Result::ok) {
        if let XmlEvent::StartElement { name, .. } = event {
            text.clear();
            if name.local_name == "service" {
                service = Some(Fields::new());
            }
        } else if let XmlEvent::Characters(part) | XmlEvent::CData(part) = event {
            text += &part;
        } else if let XmlEvent::EndElement { name } = event {
            if name.local_name == "service" {
                services.extend(service.take());
            } else {
                let fields = service.as_mut().unwrap_or(&mut rest);
                fields.insert(name.local_name, text.trim().to_owned());
            }
            text.clear();
        }
    }
    (services, rest)
}
