//! The origins of web pages (RFC 6454). Any page in a local browser can open a WebSocket to this machine.

use hyper::Uri;

/// Converts an option to the form that browsers send.
pub(crate) fn parse(text: &str) -> Result<String, String> {
    let wrong =
        || format!("{text:?} is not an origin: write it like https://app.example.org, without a path");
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

/// Whether the page comes from the browser's own machine, or from one of the `allowed` origins.
pub(crate) fn is_allowed(origin: &[u8], allowed: &[String]) -> bool {
    let is_local = |uri: Uri| matches!(uri.host(), Some("127.0.0.1" | "[::1]" | "localhost"));
    Uri::try_from(origin).is_ok_and(is_local) || allowed.iter().any(|allowed| allowed.as_bytes() == origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_and_listed_origins_are_allowed() {
        let allowed = [parse("https://App.example.org:443/").unwrap()];
        for origin in
            ["http://localhost:5173", "http://127.0.0.1", "http://[::1]:80", "https://app.example.org"]
        {
            assert!(is_allowed(origin.as_bytes(), &allowed), "{origin}");
        }
        for origin in
            ["null", "", "http://localhost.evil.org", "http://app.example.org", "https://app.example.org:8"]
        {
            assert!(!is_allowed(origin.as_bytes(), &allowed), "{origin}");
        }
        assert!(parse("example.org").is_err() && parse("https://example.org/app").is_err());
    }
}
