//! The body of the fuzz target `console` (`tests/fuzz`). It is here because the parsers are
//! private.

use hyper::Method;
use hyper::header::HOST;
use hyper::http::request::Parts;

use super::action::Action;
use super::auth::{Auth, Resource};

/// Authorizes a request, and parses its action. Returns whether the console would serve it.
#[must_use]
pub fn request(head: &Parts, body: &[u8]) -> bool {
    let mut auth = Auth::with_known_secrets(([127, 0, 0, 1], 8080).into());
    let Ok(resource) = auth.judge(head) else {
        return false;
    };

    let has = |name: &str, text: &str| {
        let mut values = head.headers.get_all(name).iter();
        values.any(|value| String::from_utf8_lossy(value.as_bytes()).contains(text))
    };
    assert!(has(HOST.as_str(), ":8080"), "another site's name must fail");

    match resource {
        Resource::Key => assert!(auth.judge(head).is_err(), "a token must work once"),
        Resource::File(_) => assert!(head.method == Method::GET),
        Resource::Program | Resource::View(_) => {
            assert!(head.method == Method::GET && has("hopmesh-key", "key"));
        }
        Resource::Action => {
            assert!(head.method == Method::POST && has("hopmesh-key", "key"));
            return serde_json::from_slice::<Action>(body).is_ok();
        }
    }
    true
}
