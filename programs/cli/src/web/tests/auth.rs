//! Tests which requests are authorized, by their headers.

use hyper::Request;

use super::super::auth::{Auth, AuthError, Resource};
use super::super::files;
use super::super::view::{Call, View};

struct Fixture {
    auth: Auth,
    token: String,
}

impl Fixture {
    fn new() -> Self {
        let (auth, url) = Auth::new("127.0.0.1:8080".parse().unwrap());
        let token = url
            .strip_prefix("http://127.0.0.1:8080/?token=")
            .unwrap()
            .to_owned();
        Self { auth, token }
    }

    fn opened() -> Self {
        let mut fixture = Self::new();
        let path = format!("/?token={}", fixture.token);
        assert_eq!(
            fixture.ask("GET", &path, &[("host", "127.0.0.1:8080")]),
            Ok(Resource::Key)
        );
        fixture
    }

    fn ask(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Resource, AuthError> {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.auth.judge(&request.body(()).unwrap().into_parts().0)
    }

    /// Sends a request with the valid key and these additional headers.
    fn ask_known(&mut self, path: &str, headers: &[(&str, &str)]) -> Result<Resource, AuthError> {
        let location = self.auth.location();
        let key = location.strip_prefix("/#key=").unwrap();
        self.ask("GET", path, &[&[("hopmesh-key", key)], headers].concat())
    }
}

fn file(path: &str) -> Resource {
    Resource::File(files::find(path).unwrap())
}

const HERE: (&str, &str) = ("host", "127.0.0.1:8080");

#[test]
fn the_token_is_long_and_works_once() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.token.len(), 64);
    assert_ne!(fixture.token, Fixture::new().token);
    let path = format!("/?token={}", fixture.token);
    for wrong in [
        "",
        "0",
        &path[9..],
        &format!("{}0", &path[8..]),
        &"0".repeat(64),
    ] {
        assert_eq!(
            fixture.ask("GET", &format!("/?token={wrong}"), &[HERE]),
            Err(AuthError::Token),
            "{wrong}"
        );
    }
    assert_eq!(fixture.ask("GET", &path, &[HERE]), Ok(Resource::Key));
    assert_eq!(fixture.ask("GET", &path, &[HERE]), Err(AuthError::Used));
    assert_eq!(
        fixture.ask_known(&path, &[HERE]),
        Err(AuthError::Used),
        "a used token must be rejected even with the key"
    );
}

#[test]
fn a_request_rejected_for_another_reason_does_not_consume_the_token() {
    let mut fixture = Fixture::new();
    let path = format!("/?token={}", fixture.token);
    assert_eq!(
        fixture.ask("GET", &path, &[("host", "evil.example:8080")]),
        Err(AuthError::Host)
    );
    assert_eq!(
        fixture.ask("HEAD", &path, &[HERE]),
        Err(AuthError::Method),
        "a link preview must be rejected"
    );
    assert_eq!(
        fixture.ask("GET", &path, &[HERE, ("origin", "http://evil.example")]),
        Err(AuthError::Origin)
    );
    assert_eq!(fixture.ask("GET", &path, &[HERE]), Ok(Resource::Key));
}

#[test]
fn everything_but_the_files_requires_the_key() {
    let mut fixture = Fixture::opened();
    for (path, resource) in [
        ("/", file("/")),
        ("/machines/nas", file("/")),
        ("/assets/style/base.css", file("/assets/style/base.css")),
        ("/assets/main.js", file("/assets/main.js")),
    ] {
        assert_eq!(fixture.ask("GET", path, &[HERE]), Ok(resource));
    }

    let token = fixture.token.clone();
    for (path, resource) in [
        ("/view/program", Resource::Program),
        ("/view/status", Resource::View(View::Reply(Call::Status))),
        ("/view/status?x", Resource::View(View::Reply(Call::Status))),
    ] {
        assert_eq!(fixture.ask_known(path, &[HERE]), Ok(resource));
        assert_eq!(fixture.ask("GET", path, &[HERE]), Err(AuthError::Key));
        for key in ["", "0123", &token] {
            let answer = fixture.ask("GET", path, &[HERE, ("hopmesh-key", key)]);
            assert_eq!(answer, Err(AuthError::Key), "{key}");
        }
    }
    for path in [
        "/../etc/passwd",
        "/assets/../auth.rs",
        "/view/policy",
        "/view/dns",
        "/view/log",
        "/view/invites",
    ] {
        assert_eq!(
            fixture.ask_known(path, &[HERE]),
            Err(AuthError::Path),
            "{path}"
        );
    }
    assert_eq!(
        fixture.ask("GET", "/nothing", &[HERE]),
        Err(AuthError::Key),
        "an unauthorized request must not learn which paths exist"
    );
}

#[test]
fn only_loopback_host_headers_are_accepted() {
    let mut fixture = Fixture::opened();
    for host in ["127.0.0.1:8080", "localhost:8080", "LOCALHOST:8080"] {
        assert_eq!(fixture.ask_known("/", &[("host", host)]), Ok(file("/")));
    }
    for host in [
        "127.0.0.1",
        "127.0.0.1:8081",
        "evil.example",
        "evil.example:8080",
        "localhost:8080.evil.example",
        "",
    ] {
        assert_eq!(
            fixture.ask_known("/", &[("host", host)]),
            Err(AuthError::Host),
            "{host}"
        );
    }
    assert_eq!(fixture.ask_known("/", &[]), Err(AuthError::Host));
    assert_eq!(
        fixture.ask_known("/", &[HERE, ("host", "evil.example")]),
        Err(AuthError::Host)
    );
    assert_eq!(
        fixture.ask_known("http://evil.example/", &[HERE]),
        Err(AuthError::Host)
    );
    assert_eq!(
        fixture.ask_known("http://127.0.0.1:8080/", &[HERE]),
        Ok(file("/"))
    );
}

#[test]
fn cross_origin_requests_are_rejected_despite_the_key() {
    let mut fixture = Fixture::opened();
    let fine = [
        ("origin", "http://127.0.0.1:8080"),
        ("sec-fetch-site", "same-origin"),
        ("sec-fetch-site", "none"),
    ];
    for header in fine {
        assert_eq!(
            fixture.ask_known("/view/status", &[HERE, header]),
            Ok(Resource::View(View::Reply(Call::Status))),
            "{header:?}"
        );
    }
    for header in [
        ("origin", "null"),
        ("origin", "http://127.0.0.1:8081"),
        ("origin", "https://127.0.0.1:8080"),
        ("origin", "http://evil.example"),
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
    ] {
        assert_eq!(
            fixture.ask_known("/view/status", &[HERE, header]),
            Err(AuthError::Origin),
            "{header:?}"
        );
    }
}

#[test]
fn the_page_itself_accepts_only_get() {
    let mut fixture = Fixture::opened();
    for method in [
        "POST", "PUT", "DELETE", "OPTIONS", "CONNECT", "HEAD", "BREW",
    ] {
        assert_eq!(
            fixture.ask(method, "/", &[HERE]),
            Err(AuthError::Method),
            "{method}"
        );
    }
}
