//! The NSS databases in which Chromium and Firefox keep the CAs that a user trusts.
//!
//! Must never: change a file in the user's home as root. Every change is made by a program that runs as that user.

use std::env;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Change, TOOL_TIME_MAX, is_installed};
use crate::linux::{process, subprocess};

/// Chromium's database, relative to the home. All versions use it if it exists.
const CHROMIUM: &str = ".pki/nssdb";
/// The database of recent versions if that one does not exist.
const CHROMIUM_XDG: &str = ".local/share/pki/nssdb";
/// The databases of Chromium as a snap or a flatpak.
const CONFINED_CHROMIUM: [&str; 3] = [
    "snap/chromium/current/.pki/nssdb",
    "snap/chromium/current/.local/share/pki/nssdb",
    ".var/app/org.chromium.Chromium/.pki/nssdb",
];
/// Folders with profiles of Firefox. Each profile has a database.
const FIREFOX: [&str; 4] = [
    ".mozilla/firefox",
    ".config/mozilla/firefox",
    "snap/firefox/common/.mozilla/firefox",
    ".var/app/org.mozilla.firefox/.mozilla/firefox",
];
/// The files of a database.
const FILES: [&str; 3] = ["cert9.db", "key4.db", "pkcs11.txt"];
/// An empty file that marks a database that we have created.
const MARKER: &str = "created-by-hopmesh";
const NO_TOOL: &str =
    "certutil is missing: install the package libnss3-tools or nss-tools, and run this again";

/// Adds the CA to each database. Creates Chromium's if the browser has not run yet.
pub(super) fn install(network: &str, pem: &str) -> Vec<Change> {
    let user = match User::invoking() {
        Ok(user) => user,
        Err(unknown) => return vec![unknown],
    };
    let has_tool = is_installed("certutil");
    let mut changes = vec![];
    if has_tool && user.home.is_dir() && !user.has_database(CHROMIUM) && !user.has_database(CHROMIUM_XDG) {
        changes.extend(user.create().err().map(|error| Change::new(&user.home.join(CHROMIUM), Err(error))));
    }
    for database in user.databases() {
        let outcome = if has_tool { user.add(&database, network, pem) } else { Err(NO_TOOL.to_owned()) };
        changes.push(Change::new(&database, outcome));
    }
    changes
}

/// Removes the CA from each database that has it.
pub(super) fn remove(network: &str) -> Vec<Change> {
    let user = match User::invoking() {
        Ok(user) => user,
        Err(unknown) => return vec![unknown],
    };
    let has_tool = is_installed("certutil");
    let mut changes = vec![];
    for database in user.databases().into_iter().filter(|database| mentions(database, network)) {
        if !has_tool {
            changes.push(Change::new(&database, Err(NO_TOOL.to_owned())));
        } else if user.contains(&database, network) {
            changes.push(Change::new(&database, user.delete(&database, network)));
        }
    }
    user.remove_created();
    changes
}

/// The name of a network's CA in a database.
fn nickname(network: &str) -> String {
    format!("Hopmesh network {network}")
}

/// Whether a database may have the CA. This needs no certutil.
fn mentions(database: &Path, network: &str) -> bool {
    let file = database.join(FILES[0]);
    fs::read(file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(&nickname(network)))
}

/// The user whose browsers are meant.
struct User {
    home: PathBuf,
    /// The user and group IDs, if this process runs as root under sudo.
    ids: Option<(u32, u32)>,
}

impl User {
    fn invoking() -> Result<Self, Change> {
        let number = |name| env::var(name).ok()?.parse::<u32>().ok();
        let ids = number("SUDO_UID").zip(number("SUDO_GID")).filter(|_| process::effective_uid() == 0);
        let home = match ids {
            // getent also knows the users of directory servers.
            Some((uid, _)) => subprocess::run("getent", &["passwd", &uid.to_string()])
                .ok()
                .and_then(|line| line.split(':').nth(5).map(PathBuf::from)),
            None => env::home_dir(),
        };
        home.map(|home| Self { home, ids }).ok_or_else(|| Change {
            store: "the browsers' stores".to_owned(),
            error: Some("the home folder is unknown: set HOME, and run this without sudo".to_owned()),
        })
    }

    fn databases(&self) -> Vec<PathBuf> {
        let chromium = [CHROMIUM, CHROMIUM_XDG].into_iter().chain(CONFINED_CHROMIUM);
        let profiles =
            FIREFOX.iter().flat_map(|folder| fs::read_dir(self.home.join(folder))).flatten().flatten();
        let folders = chromium.map(|folder| self.home.join(folder)).chain(profiles.map(|entry| entry.path()));
        folders.filter(|folder| self.has_database(folder)).collect()
    }

    fn has_database(&self, folder: impl AsRef<Path>) -> bool {
        self.home.join(folder).join(FILES[0]).is_file()
    }

    fn create(&self) -> Result<(), String> {
        let database = self.home.join(CHROMIUM);
        self.run(Command::new("mkdir").args(["-p", "-m", "700"]).arg(&database), "")?;
        self.run(Command::new("touch").arg(database.join(MARKER)), "")?;
        self.certutil(&database, &["-N", "--empty-password"], "").map(drop)
    }

    /// Removes the database that we have created, unless it has got other content.
    fn remove_created(&self) {
        let database = self.home.join(CHROMIUM);
        if !database.join(MARKER).exists() {
            return;
        }
        // The list has a heading of two lines. Listing keys fails if there are none.
        let is_empty = |list: String| list.lines().filter(|line| !line.trim().is_empty()).count() <= 2;
        if self.certutil(&database, &["-L"], "").is_ok_and(is_empty)
            && self.certutil(&database, &["-K"], "").is_err()
        {
            let _harmless =
                self.run(Command::new("rm").arg("-f").args(FILES).arg(MARKER).current_dir(&database), "");
            let _not_empty =
                self.run(Command::new("rmdir").args(["-p", CHROMIUM]).current_dir(&self.home), "");
        }
    }

    fn add(&self, database: &Path, network: &str, pem: &str) -> Result<(), String> {
        if self.contains(database, network) {
            self.delete(database, network)?;
        }
        // `C,,` trusts it for servers, and not for mail or code.
        let added = self.certutil(database, &["-A", "-a", "-t", "C,,", "-n", &nickname(network)], pem);
        added
            .map(drop)
            .map_err(|error| format!("{error}: import the file of `hopmesh trust --export` in the browser"))
    }

    fn contains(&self, database: &Path, network: &str) -> bool {
        self.certutil(database, &["-L", "-n", &nickname(network)], "").is_ok()
    }

    fn delete(&self, database: &Path, network: &str) -> Result<(), String> {
        self.certutil(database, &["-D", "-n", &nickname(network)], "").map(drop)
    }

    fn certutil(&self, database: &Path, arguments: &[&str], input: &str) -> Result<String, String> {
        let mut command = Command::new("certutil");
        // With an empty file for the password, a protected database fails instead of prompting.
        command.args(arguments).args(["-f", "/dev/null", "-d"]).arg(format!("sql:{}", database.display()));
        self.run(&mut command, input)
    }

    fn run(&self, command: &mut Command, input: &str) -> Result<String, String> {
        if let Some((uid, gid)) = self.ids {
            command.uid(uid).gid(gid);
        }
        subprocess::run_command(command, input, TOOL_TIME_MAX)
    }
}
