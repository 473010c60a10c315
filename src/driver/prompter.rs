//! The person's side of a login: the instructions, and the port to which the browser returns.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use node::{LoginMethod, LoginPrompt};
use platform::entropy;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use wire::login::{Page, REDIRECT_PORT, REDIRECT_URI};

use crate::error::CallError;
use crate::sync::Task;

/// Connections of browsers at once. They open some in advance, and may never use them.
const CONNECTIONS_MAX: usize = 16;
/// A connection is closed after this long.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed accept, so that a lack of descriptors causes no busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The authorization code, or the provider's reason for giving none.
type Grant = Result<String, String>;

/// Guides a person through one login.
pub struct Prompter {
    /// The `state` of the authorization request (RFC 6749, section 10.12). Without it, any web page
    /// could deliver a code.
    state: String,
    grants: mpsc::Receiver<Grant>,
    _server: Option<Task>,
}

/// A [`LoginPrompt`] in words.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instruction {
    /// The lines to show. An admin has supplied parts of them, so a terminal needs them cleaned.
    pub lines: Vec<String>,
    /// The page that they name.
    pub url: Option<String>,
}

impl Prompter {
    /// Listens for the browser, if the method has one.
    ///
    /// # Errors
    /// If the port is in use.
    pub async fn new(method: Option<&LoginMethod>) -> Result<Self, CallError> {
        let state = BASE64URL_NOPAD.encode(&entropy::seed()[..16]);
        let (sender, grants) = mpsc::channel(1);

        let mut server = None;
        if matches!(method, Some(LoginMethod::Browser)) {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, REDIRECT_PORT)).await;
            let listener = listener.map_err(|error| {
                CallError::precondition(
                    format!("cannot wait for the browser on port {REDIRECT_PORT}: {error}"),
                    "end any other `hopmesh login`, or add --code",
                )
            })?;
            server = Some(Task(tokio::spawn(serve(listener, state.clone(), sender))));
        }
        Ok(Self {
            state,
            grants,
            _server: server,
        })
    }

    /// The words for a prompt.
    #[must_use]
    pub fn instruction(&self, prompt: &LoginPrompt) -> Instruction {
        let (first, value, last, url) = match prompt {
            LoginPrompt::Browse {
                page,
                nonce,
                challenge,
            } => {
                let url = self.authorization_url(page, nonce, challenge);
                (
                    "To log in, open this page in a browser on this machine:".to_owned(),
                    url.clone(),
                    "Without a browser here, press Ctrl-C, and add --code.",
                    Some(url),
                )
            }
            LoginPrompt::EnterCode { url, code } => (
                format!("To log in, open {url} on any device, and enter this code:"),
                code.clone(),
                "Never enter a code that somebody else has sent you.",
                Some(url.clone()),
            ),
            LoginPrompt::Confirm {
                user,
                admin,
                machine,
            } => (
                format!(
                    "To confirm this machine, run this on another machine of {user}, or on an admin's:"
                ),
                format!("sudo hopmesh sso confirm {user} {admin}/{machine}"),
                "This machine waits for that.",
                None,
            ),
        };

        let lines = [&first, "", &format!("  {value}"), "", last].map(str::to_owned);
        Instruction {
            lines: lines.into(),
            url,
        }
    }

    /// The authentication request of OpenID Connect Core, section 3.1.2.1.
    fn authorization_url(&self, page: &Page, nonce: &str, challenge: &[u8; 32]) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs([
            ("response_type", "code"),
            ("client_id", &page.client_id),
            ("redirect_uri", REDIRECT_URI),
            ("scope", &page.scope),
            ("state", &self.state),
            ("nonce", nonce),
            ("code_challenge", &BASE64URL_NOPAD.encode(challenge)),
            ("code_challenge_method", "S256"),
        ]);
        if page.asks_consent {
            query.append_pair("prompt", "consent");
        }

        let separator = if page.url.contains('?') { '&' } else { '?' };
        format!("{}{separator}{}", page.url, query.finish())
    }

    /// Waits for the authorization code, or forever without a browser. Cancel-safe.
    ///
    /// # Errors
    /// If the provider has sent the browser back without one.
    pub async fn next_code(&mut self) -> Result<String, CallError> {
        let Some(grant) = self.grants.recv().await else {
            return std::future::pending().await;
        };
        grant.map_err(|reason| {
            let message = format!("the identity provider has refused the login ({reason:?})");
            CallError::precondition(message, "try again, or ask an admin")
        })
    }
}

async fn serve(listener: TcpListener, state: String, grants: mpsc::Sender<Grant>) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }

        match listener.accept().await {
            Ok((stream, _)) => {
                drop(connections.spawn(answer(stream, state.clone(), grants.clone())))
            }
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// Answers one request. Its grant is passed on afterwards, because that may end the process.
async fn answer(stream: TcpStream, state: String, grants: mpsc::Sender<Grant>) {
    let (sender, mut found) = mpsc::channel(1);
    let service = service_fn(|request| {
        let grant = read_grant(request.uri().query().unwrap_or_default(), &state);
        let response = page_for(grant.as_ref());
        if let Some(grant) = grant {
            let _repeated = sender.try_send(grant);
        }
        std::future::ready(Ok::<_, Infallible>(response))
    });

    let connection = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    let _closed = timeout(CONNECTION_TIMEOUT, connection).await;

    if let Ok(grant) = found.try_recv() {
        let _repeated = grants.try_send(grant);
    }
}

/// The authorization response in a query (RFC 6749, section 4.1.2), if it answers our request.
fn read_grant(query: &str, state: &str) -> Option<Grant> {
    let value = |wanted: &str| {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        pairs.find_map(|(name, value)| (name == wanted).then(|| value.into_owned()))
    };
    if value("state")? != state {
        return None;
    }

    let reason = || value("error_description").or_else(|| value("error"));
    value("code").map(Ok).or_else(|| reason().map(Err))
}

fn page_for(grant: Option<&Grant>) -> Response<String> {
    let (status, text) = match grant {
        Some(_) => (
            StatusCode::OK,
            "You can close this page. `hopmesh login` shows the result.\n",
        ),
        None => (
            StatusCode::NOT_FOUND,
            "This is not the login that `hopmesh login` waits for.\n",
        ),
    };

    let mut response = Response::new(text.to_owned());
    *response.status_mut() = status;
    let plain_text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, plain_text);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_response_with_our_state_counts() {
        assert_eq!(
            read_grant("code=a%2Fb&state=s", "s"),
            Some(Ok("a/b".into()))
        );
        assert_eq!(read_grant("state=s&error=no", "s"), Some(Err("no".into())));
        for foreign in ["code=a&state=t", "code=a", "error=no", "state=s", ""] {
            assert_eq!(read_grant(foreign, "s"), None, "{foreign}");
        }
    }
}
