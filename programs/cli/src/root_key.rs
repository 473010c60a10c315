//! Sends a root key that lives on paper with the requests that need it.
//!
//! The key comes from `--root-key`. Without that, a user at a terminal is asked for it after the
//! daemon has refused a request. The key is never written anywhere.

use std::io::Write;
use std::path::Path;

use api::Client;
use cmdline::input::{self, ask_line};
use cmdline::{Context, Failure};
use tonic::{Response, Status};
use wire::RecoveryKey;
use wire::recovery::RecoveryError;
use zeroize::Zeroizing;

use super::client::Daemon;
use super::question;

/// Maximum size of a file with the key, in bytes. Three shares are shorter, even with spaces.
const FILE_LENGTH_MAX: usize = 4096;

/// One complete key or two shares, as one line each. Empty if the user has entered nothing.
pub(super) type KeyLines = Zeroizing<Vec<String>>;

/// Like [`client::call`](super::client::call), for a request that may need the root key.
pub(super) fn call<R>(
    context: &Context<'_>,
    err: &mut dyn Write,
    request: impl AsyncFn(&Client) -> Result<Response<R>, Status>,
) -> Result<R, Failure> {
    Lender::reach(context)?.call(err, request)
}

/// A connection to the daemon for requests that may need the root key. It reads the key only once.
pub(super) struct Lender {
    pub(super) daemon: Daemon,
    has_key: bool,
}

impl Lender {
    /// Connects to the daemon, and reads the file of `--root-key`.
    pub(super) fn reach(context: &Context<'_>) -> Result<Self, Failure> {
        let mut lender = Self {
            daemon: Daemon::reach(context)?,
            has_key: false,
        };
        if let Some(key) = read_option(context)? {
            lender.set_key(&key)?;
        }
        Ok(lender)
    }

    /// Sends one request, and waits for the response. If it needs the root key, asks for that.
    pub(super) fn call<R>(
        &mut self,
        err: &mut dyn Write,
        request: impl AsyncFn(&Client) -> Result<Response<R>, Status>,
    ) -> Result<R, Failure> {
        if !self.has_key {
            let refusal = match self.daemon.call(&request) {
                Err(error) if error.metadata().contains_key(api::NEEDS_ROOT_KEY) => error,
                answer => return Ok(answer?),
            };
            if !self.ask(err)? {
                return Err(refusal.into());
            }
        }
        Ok(self.daemon.call(&request)?)
    }

    /// Adds a key to all further requests.
    pub(super) fn set_key(&mut self, key: &KeyLines) -> Result<(), Failure> {
        // People may wrap a line or add spaces, which a header cannot carry.
        let lines = key
            .iter()
            .map(|line| Ok(parse(line)?.to_line().to_string()));
        let lines = Zeroizing::new(lines.collect::<Result<Vec<_>, Failure>>()?);

        self.daemon.client = self.daemon.client.with_root_key(&lines);
        self.has_key = true;
        Ok(())
    }

    /// Asks for the key if there is a terminal. Returns whether the user has entered it.
    fn ask(&mut self, err: &mut dyn Write) -> Result<bool, Failure> {
        if !question::can_ask() {
            return Ok(false);
        }

        writeln!(
            err,
            "This needs the network's root key, which this machine does not have. It will not be \
             stored."
        )?;
        let first = ask_line("Root key, or one of two shares (empty: cancel)", err)?;
        if !first.trim().is_empty() {
            self.set_key(&complete(&first, err)?)?;
        }
        Ok(self.has_key)
    }
}

/// Checks the first line of a key. If it is a share, reads the second one from standard input.
pub(super) fn complete(first: &str, err: &mut dyn Write) -> Result<KeyLines, Failure> {
    let key = parse(first)?;
    let mut lines = Zeroizing::new(vec![first.to_owned()]);
    if let Some(holder) = key.holder() {
        let second = ask_line(&format!("This is the share of {holder}. Second share"), err)?;
        if !second.trim().is_empty() {
            lines.push(second.to_string());
        }
    }
    Ok(lines)
}

/// The key in the file of `--root-key`; `None` without that option.
pub(super) fn read_option(context: &Context<'_>) -> Result<Option<KeyLines>, Failure> {
    context.global.root_key.as_deref().map(read).transpose()
}

fn read(path: &Path) -> Result<KeyLines, Failure> {
    let text = input::open(path).and_then(|source| wire::text::read(source, FILE_LENGTH_MAX));
    // The message omits the path, which may be the key itself by mistake.
    let unreadable =
        |error| Failure::Failed(format!("cannot read the file of --root-key: {error}"));
    split(&text.map_err(unreadable)?)
}

/// Finds the key or its shares in a text. A whole key may be wrapped, but each share needs one line.
fn split(text: &str) -> Result<KeyLines, Failure> {
    if text.trim().is_empty() {
        let message = "the file of --root-key is empty: it must contain the key, or two shares";
        return Err(Failure::Failed(message.to_owned()));
    }

    let has_key = |line: &&str| {
        !matches!(
            line.parse::<RecoveryKey>(),
            Err(RecoveryError::NotARecoveryKey)
        )
    };
    let mut keys: Vec<&str> = text.lines().filter(has_key).collect();
    if keys.len() < 2 {
        keys = vec![text];
    }

    for key in &keys {
        let lines_before = text.lines().position(|line| line == *key).unwrap_or(0);
        key.parse::<RecoveryKey>()
            .map_err(|error| Failure::Failed(error.after_lines(lines_before).to_string()))?;
    }
    Ok(Zeroizing::new(
        keys.into_iter().map(str::to_owned).collect(),
    ))
}

fn parse(text: &str) -> Result<RecoveryKey, Failure> {
    text.parse::<RecoveryKey>()
        .map_err(|error| Failure::Failed(error.to_string()))
}
