//! The gateway's cookie, and the headers that it rewrites.

use hyper::{HeaderMap, Request, Response, StatusCode};

use crate::http::{Cookie, Reply, exchange_link, rewrite_request, rewrite_response};
use crate::token::Token;

const SHARE: Token = Token([1; 16]);
const OTHER: Token = Token([2; 16]);
const BROWSER: Token = Token([3; 16]);

fn request(method: &str, headers: &[(&str, &str)]) -> Request<()> {
    let builder = Request::builder().method(method);
    headers
        .iter()
        .fold(builder, |builder, (name, value)| {
            builder.header(*name, *value)
        })
        .body(())
        .unwrap()
}

fn values<'h>(headers: &'h HeaderMap, name: &str) -> Vec<&'h str> {
    headers
        .get_all(name)
        .iter()
        .map(|value| value.to_str().unwrap())
        .collect()
}

fn cookie_of(reply: &Reply) -> Option<Cookie> {
    Cookie::find(
        request(
            "GET",
            &[("cookie", values(reply.headers(), "set-cookie").first()?)],
        )
        .headers(),
    )
}

#[test]
fn only_a_click_on_our_page_exchanges_the_link_for_a_cookie() {
    for (method, site, is_click) in [
        ("GET", "none", false),
        ("POST", "cross-site", false),
        ("POST", "same-origin", true),
    ] {
        let reply = exchange_link(SHARE, &request(method, &[("sec-fetch-site", site)]));
        assert_eq!(
            reply.status() == StatusCode::SEE_OTHER,
            is_click,
            "{method} from {site}"
        );
        assert!(cookie_of(&reply).map(|cookie| cookie.share) == is_click.then_some(SHARE));
        assert_eq!(values(reply.headers(), "referrer-policy"), ["no-referrer"]);
    }
}

#[test]
fn a_returning_browser_needs_no_click_and_keeps_its_id() {
    let cookies = format!("__Host-hopmesh={SHARE}.{BROWSER}; session=1");
    let reply = exchange_link(SHARE, &request("GET", &[("cookie", &cookies)]));
    assert!(
        cookie_of(&reply)
            == Some(Cookie {
                share: SHARE,
                browser: BROWSER
            })
    );
    assert_eq!(
        values(reply.headers(), "set-cookie").len(),
        1,
        "the service's cookie must stay"
    );
}

#[test]
fn a_switch_to_another_share_clears_the_data_of_the_first() {
    let cookies = format!("session=1; __Host-hopmesh={OTHER}.{BROWSER}");
    assert!(
        cookie_of(&exchange_link(
            SHARE,
            &request("GET", &[("cookie", &cookies)])
        ))
        .is_none()
    );
    let reply = exchange_link(SHARE, &request("POST", &[("cookie", &cookies)]));
    assert_eq!(
        values(reply.headers(), "set-cookie")[1..],
        ["session=1; Path=/; Max-Age=0; Secure"]
    );
    assert_eq!(
        values(reply.headers(), "clear-site-data"),
        [r#""cache", "storage""#]
    );
}

#[test]
fn the_service_sees_neither_our_cookie_nor_forged_addresses() {
    let cookies = format!("a=1; __Host-hopmesh={SHARE}.{BROWSER}");
    let forged = [
        "x-forwarded-for",
        "x_forwarded_for",
        "x.real.ip",
        "forwarded",
    ]
    .map(|name| (name, "forged"));
    let mut request = request(
        "GET",
        &[&forged[..], &[("cookie", &cookies), ("cookie", "b=2")]].concat(),
    );
    rewrite_request(&mut request, [192, 0, 2, 1].into());
    assert_eq!(values(request.headers(), "cookie"), ["a=1; b=2"]);
    assert_eq!(values(request.headers(), "x-forwarded-for"), ["192.0.2.1"]);
    assert!(
        request.headers().values().all(|value| value != "forged"),
        "{request:?}"
    );
}

#[test]
fn the_service_can_neither_replace_our_cookie_nor_change_the_domain() {
    let mut response = Response::builder()
        .header("set-cookie", "__Host-hopmesh=x")
        .header("set-cookie", "session=1")
        .header("strict-transport-security", "max-age=1")
        .header("alt-svc", "h2=\"other.example:443\"")
        .body(())
        .unwrap();
    rewrite_response(&mut response);
    assert_eq!(values(response.headers(), "set-cookie"), ["session=1"]);
    assert_eq!(response.headers().len(), 1, "{response:?}");
}
