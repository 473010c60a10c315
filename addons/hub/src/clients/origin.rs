//! Decides which web pages may open a WebSocket (RFC 6454).

use hyper::header::{HOST, HeaderValue, ORIGIN, USER_AGENT};
use hyper::{HeaderMap, Uri};

/// The origin of the web page that has sent a request, if a page has. Libraries such as paho name
/// the server itself as their origin. So does a page after DNS rebinding, but it cannot hide its
/// browser's `User-Agent`.
pub(super) fn page_origin(headers: &HeaderMap) -> Option<&HeaderValue> {
    let host = |name| {
        Some(
            Uri::try_from(headers.get(name)?.as_bytes())
                .ok()?
                .host()?
                .to_ascii_lowercase(),
        )
    };
    let is_browser = headers
        .get(USER_AGENT)
        .is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    let is_library = !is_browser && host(ORIGIN).is_some_and(|origin| Some(origin) == host(HOST));
    headers.get(ORIGIN).filter(|_| !is_library)
}

/// Converts an option to the origin of a web page (RFC 6454), in the form that browsers send.
pub(crate) fn parse_origin(text: &str) -> Result<String, String> {
    let wrong = || {
        format!("{text:?} is not an origin: write it like https://app.example.org, without a path")
    };
    let uri: Uri = text.parse().map_err(|_| wrong())?;
    let (Some(scheme), Some(host), "/") = (uri.scheme_str(), uri.host(), uri.path()) else {
        return Err(wrong());
    };
    Ok(match (scheme, uri.port_u16()) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    }
    .to_lowercase())
}

/// Whether the page comes from the browser's own machine, or from one of the `allowed` origins. Any
/// page in a local browser can open a WebSocket to this machine.
pub(super) fn is_allowed(origin: &[u8], allowed: &[String]) -> bool {
    let is_local = |uri: Uri| matches!(uri.host(), Some("127.0.0.1" | "[::1]" | "localhost"));
    Uri::try_from(origin).is_ok_and(is_local)
        || allowed.iter().any(|allowed| allowed.as_bytes() == origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_library_that_names_the_hub_itself_as_its_origin_is_no_page() {
        let is_page = |origin: &'static str, agent: Option<&'static str>| {
            let fields = [
                (HOST, Some("nas:8083")),
                (ORIGIN, Some(origin)),
                (USER_AGENT, agent),
            ];
            let fields = fields
                .into_iter()
                .filter_map(|(name, value)| Some((name, HeaderValue::from_static(value?))));
            page_origin(&fields.collect()).is_some()
        };
        assert!(
            !is_page("https://nas:8083", None) && !is_page("http://nas", Some("libwebsockets"))
        );
        assert!(
            is_page("http://nas:8083", Some("Mozilla/5.0")),
            "DNS rebinding gives a page the hub's origin"
        );
        assert!(is_page("http://evil.example", None) && is_page("null", None));
    }

    #[test]
    fn only_local_and_listed_origins_are_allowed() {
        let allowed = [parse_origin("https://App.example.org:443/").unwrap()];
        for origin in [
            "http://localhost:5173",
            "http://127.0.0.1",
            "http://[::1]:80",
            "https://app.example.org",
        ] {
            assert!(is_allowed(origin.as_bytes(), &allowed), "{origin}");
        }
        for origin in [
            "null",
            "",
            "http://localhost.evil.org",
            "http://app.example.org",
            "https://app.example.org:8",
        ] {
            assert!(!is_allowed(origin.as_bytes(), &allowed), "{origin}");
        }
        assert!(
            parse_origin("example.org").is_err()
                && parse_origin("https://example.org/app").is_err()
        );
    }
}
