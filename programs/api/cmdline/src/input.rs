//! Reads secrets, such as invites and recovery keys, so that they do not appear in the arguments of
//! a process.

use std::env;
use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use platform::{process, service, terminal};
use wire::Invite;
use wire::invite::InviteRole;
use zeroize::Zeroizing;

use crate::Failure;
use crate::arguments::{JoinArguments, LoginArguments};

/// Maximum size of a line on standard input, in bytes. Invites and recovery keys are shorter, even with spaces.
const INPUT_LENGTH_MAX: u64 = 4096;
/// Maximum size of a file with an invite, a token, keys or certificates, in bytes.
const FILE_LENGTH_MAX: usize = 32 << 10;
/// Lines that are pasted together arrive within this time.
const PASTE_PAUSE: Duration = Duration::from_millis(100);
/// The environment variable with the invite.
const VARIABLE: &str = "HOPMESH_INVITE";
/// The environment variable with the path of a file that contains the invite.
const FILE_VARIABLE: &str = "HOPMESH_INVITE_FILE";
/// The name of the systemd credential with the invite.
const CREDENTIAL: &str = "hopmesh.invite";

impl JoinArguments {
    /// The invite from the first of these: the argument, the file, the credential, the environment,
    /// and the input. Returns `None` if the user has named no source, and the input is empty. Also
    /// does so if this machine `is_member` and the file is missing or empty, because a secret is
    /// often removed after its use.
    ///
    /// # Errors
    /// If the source cannot be read or contains no invite, or if the invite cannot be hidden.
    pub fn read_invite(
        &self,
        is_member: bool,
        err: &mut dyn Write,
    ) -> Result<Option<Invite>, Failure> {
        self.hide_invite()?;

        let text = match (&self.invite, self.file()) {
            (Some(invite), _) if invite != "-" => Zeroizing::new(invite.clone()),
            (None, Some(path)) => {
                let text = File::open(&path).and_then(read_all);
                let is_gone = match &text {
                    Ok(text) => text.trim().is_empty(),
                    Err(error) => error.kind() == io::ErrorKind::NotFound,
                };
                if is_member && is_gone {
                    writeln!(
                        err,
                        "There is no invite in {}, but this machine is already a member.",
                        path.display()
                    )?;
                    return Ok(None);
                }

                text.map_err(|error| unreadable(&path.display().to_string(), &error))?
            }
            _ if io::stdin().is_terminal() => ask_line("Invite", err)?,
            _ => read_all(io::stdin().lock())
                .map_err(|error| unreadable("standard input", &error))?,
        };

        match (text.trim(), &self.invite, self.file()) {
            ("", None, None) => Ok(None),
            ("", None, Some(path)) => Err(empty(&path.display().to_string())),
            ("", Some(source), _) if source == "-" => Err(empty("standard input")),
            (text, ..) => self.parse(text).map(Some),
        }
    }

    fn parse(&self, text: &str) -> Result<Invite, Failure> {
        let invite: Invite = text.parse().map_err(anyhow::Error::from)?;
        if self.public && invite.role != InviteRole::Public {
            return Err(Failure::Failed(
                "this is an invite, not a public link: the network's admins could open this \
                 machine's ports and give it routes; if you trust them, leave out --public"
                    .to_owned(),
            ));
        }
        Ok(invite)
    }

    /// If an argument or the environment has the invite, starts this program again with the invite
    /// on standard input. The process may run for months, all users of this machine can see its
    /// arguments, and its children would inherit its environment.
    ///
    /// # Errors
    /// If the environment has no valid invite, or the program cannot be started again.
    pub fn hide_invite(&self) -> Result<(), Failure> {
        let variable = Zeroizing::new(
            env::var_os(VARIABLE)
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
        );

        match &self.invite {
            // Any other text is not a secret, and is rejected soon anyway.
            Some(text) => hide(
                text.trim()
                    .parse::<Invite>()
                    .is_ok()
                    .then_some(text.as_str()),
            ),
            None if self.file().is_some() || variable.trim().is_empty() => hide(None),
            None => {
                let invite = variable.trim().parse::<Invite>();
                let invite =
                    invite.map_err(|error| Failure::Failed(format!("in {VARIABLE}: {error}")))?;
                hide(Some(&Zeroizing::new(invite.to_string())))
            }
        }
    }

    fn file(&self) -> Option<PathBuf> {
        let from_environment = env::var_os(FILE_VARIABLE)
            .filter(|path| !path.is_empty())
            .map(PathBuf::from);
        self.invite_file
            .clone()
            .or(from_environment)
            .or_else(|| service::credential(CREDENTIAL))
    }
}

impl LoginArguments {
    /// The link, if one is given.
    ///
    /// # Errors
    /// If the text is not the link for logins.
    pub fn read_link(&self) -> Result<Option<Invite>, Failure> {
        let Some(text) = &self.link else {
            return Ok(None);
        };
        let message = match text.parse::<Invite>() {
            Ok(link) if link.is_for_logins() => return Ok(Some(link)),
            Ok(_) => "this is an invite, which needs no login: run `hopmesh join`, and paste it",
            Err(_) => {
                "this is not a link for single sign-on: copy the whole line that `hopmesh sso link` prints"
            }
        };
        Err(Failure::Usage(message.to_owned()))
    }

    /// Whether a person logs in, and not a CI job or a pod.
    #[must_use]
    pub fn is_for_person(&self) -> bool {
        self.token_file.is_none() && !self.print_audience
    }
}

/// Reads a small text file, or standard input for `-`, without the white space around it.
///
/// # Errors
/// If it cannot be read, is empty, or has more than 32 KiB.
pub fn read_file(path: &Path) -> Result<Zeroizing<String>, Failure> {
    let text = read_text(path, FILE_LENGTH_MAX)?;
    if text.trim().is_empty() {
        return Err(Failure::Failed(format!("{} is empty", name_of(path))));
    }
    Ok(Zeroizing::new(text.trim().to_owned()))
}

/// Reads a text file, or standard input for `-`.
///
/// # Errors
/// If it cannot be read, is not UTF-8, or has more than `length_max` bytes.
pub fn read_text(path: &Path, length_max: usize) -> Result<Zeroizing<String>, Failure> {
    let text = open(path).and_then(|source| wire::text::read(source, length_max));
    text.map_err(|error| Failure::Failed(format!("cannot read {}: {error}", name_of(path))))
}

/// Opens a file, or standard input for `-`.
pub fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(path)?))
}

fn name_of(path: &Path) -> String {
    if path == Path::new("-") {
        return "standard input".to_owned();
    }
    path.display().to_string()
}

/// If the environment has an invite that this command does not need, starts this program again
/// without it.
///
/// # Errors
/// If the program cannot be started again.
pub fn forget_invite() -> Result<(), Failure> {
    hide(None)
}

fn hide(invite: Option<&str>) -> Result<(), Failure> {
    process::hide_secret(invite, VARIABLE).map_err(|error| {
        Failure::Failed(format!(
            "cannot hide the invite ({error}): run `hopmesh join` and paste it"
        ))
    })
}

fn read_all(source: impl Read) -> io::Result<Zeroizing<String>> {
    wire::text::read(source, FILE_LENGTH_MAX)
}

fn unreadable(source: &str, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot read an invite from {source}: {error}"))
}

fn empty(source: &str) -> Failure {
    Failure::Failed(format!("{source} is empty: it must contain an invite"))
}

/// Reads the next line of standard input; the result is empty at the end of the input. On a
/// terminal, prints the prompt first and accepts several pasted lines.
///
/// # Errors
/// If the prompt cannot be written, or the input cannot be read.
pub fn ask_line(prompt: &str, err: &mut dyn Write) -> Result<Zeroizing<String>, Failure> {
    let input = io::stdin().lock();
    let is_terminal = input.is_terminal();
    if is_terminal {
        write!(err, "{prompt}: ").and_then(|()| err.flush())?;
    }
    let mut input = input.take(INPUT_LENGTH_MAX);
    let mut text = Zeroizing::new(String::new());
    loop {
        let read = input.read_line(&mut text);
        let length =
            read.map_err(|error| Failure::Failed(format!("cannot read standard input: {error}")))?;
        // A terminal returns one line at a time, even if several were pasted together.
        if length == 0 || !is_terminal || !terminal::has_input_within(PASTE_PAUSE) {
            return Ok(text);
        }
    }
}
