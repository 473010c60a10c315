//! The devices on the LAN that may connect without being members: their passwords and their topics.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use data_encoding::BASE32_DNSSEC;
use hub_engine::{Action, Grants};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::file;
use crate::lan::survey::Site;
use crate::limits::{
    DEVICE_FILTERS_MAX, DEVICES_MAX, FINGERPRINT_ITERATIONS, NAME_MAX, PASSWORD_ITERATIONS,
};

/// The topics of a new device without rules: the layouts of ESPHome, Tasmota, Shelly and Home
/// Assistant's discovery.
const DEFAULT_PUBLISH: [&str; 5] = [
    "NAME/#",
    "tele/NAME/#",
    "stat/NAME/#",
    "shellies/NAME/#",
    "homeassistant/+/NAME/#",
];
const DEFAULT_SUBSCRIBE: [&str; 4] = [
    "NAME/#",
    "cmnd/NAME/#",
    "shellies/NAME/#",
    "homeassistant/status",
];

pub(crate) struct Devices {
    path: PathBuf,
    all: watch::Sender<BTreeMap<String, Device>>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Device {
    pub(crate) rules: Rules,
    password: PasswordHash,
    /// The LANs of the machine when the device was added or moved. Version 0.3 has stored none.
    pub(crate) sites: Option<BTreeSet<Site>>,
}

/// The rights of a device.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Rules {
    /// Topic filters.
    pub(crate) publish: Vec<String>,
    pub(crate) subscribe: Vec<String>,
    pub(crate) needs_tls: bool,
}

/// The password that a device shall have.
#[derive(Serialize, Deserialize)]
pub(crate) enum Password {
    /// The one that it has, or a random one for a new device.
    Unchanged,
    Random,
    Given(String),
}

/// PBKDF2 with HMAC-SHA-256 (RFC 8018, section 5.2).
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct PasswordHash {
    iterations: std::num::NonZeroU32,
    salt: [u8; 16],
    hash: [u8; 32],
}

impl Devices {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        Ok(Self {
            path: path.into(),
            all: watch::Sender::new(file::read(path)?),
        })
    }

    /// All devices by name, now and after each change.
    pub(crate) fn watch(&self) -> watch::Receiver<BTreeMap<String, Device>> {
        self.all.subscribe()
    }

    /// Adds a device, or changes it. A known device keeps its LANs, and the topics that `rules`
    /// leaves out. Returns its rules, and its password if that is a new random one.
    pub(crate) fn add(
        &self,
        name: &str,
        rules: Rules,
        password: Password,
        here: &BTreeSet<Site>,
    ) -> Result<(Rules, Option<String>)> {
        let is_plain = name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        ensure!(
            is_plain && (1..=NAME_MAX).contains(&name.len()),
            "a device's name has up to {NAME_MAX} letters, digits, '.', '_' and '-'"
        );
        let mut all = self.all.borrow().clone();
        let earlier = all.remove(name);
        ensure!(
            all.len() < DEVICES_MAX,
            "this hub has {DEVICES_MAX} devices: remove one with `hopmesh hub device remove`"
        );
        let rules = rules.complete(name, earlier.as_ref().map(|device| &device.rules))?;
        let sites = earlier.as_ref().and_then(|device| device.sites.clone());
        let sites = sites.filter(|sites| !sites.is_empty());
        // 24 characters, because some devices limit a password to 32.
        let random = BASE32_DNSSEC.encode(&sdk::random::<15>());
        let (password, shown) = match (password, earlier) {
            (Password::Unchanged, Some(earlier)) => (earlier.password, None),
            (Password::Given(given), _) => {
                ensure!(
                    !given.is_empty(),
                    "the password is empty: write it to standard input"
                );
                (PasswordHash::new(&given), None)
            }
            (Password::Unchanged | Password::Random, _) => {
                (PasswordHash::new(&random), Some(random))
            }
        };
        all.insert(
            name.into(),
            Device {
                rules: rules.clone(),
                password,
                sites: sites.or(Some(here.clone())),
            },
        );
        self.save(all).map(|()| (rules, shown))
    }

    pub(crate) fn remove(&self, name: &str) -> Result<()> {
        let mut all = self.all.borrow().clone();
        all.remove(name).with_context(|| missing(name))?;
        self.save(all)
    }

    /// Moves the named devices, or else all, to the machine's current LANs. Returns their names.
    pub(crate) fn relocate(
        &self,
        mut names: Vec<String>,
        here: &BTreeSet<Site>,
    ) -> Result<Vec<String>> {
        ensure!(
            !here.is_empty(),
            "this machine is in no LAN: connect it first"
        );
        let mut all = self.all.borrow().clone();
        if names.is_empty() {
            names.extend(all.keys().cloned());
        }
        for name in &names {
            all.get_mut(name).with_context(|| missing(name))?.sites = Some(here.clone());
        }
        self.save(all).map(|()| names)
    }

    /// Gives the devices of version 0.3 the first LANs that the hub sees. They also get them if the
    /// disk is full.
    pub(crate) fn settle(&self, here: &BTreeSet<Site>) -> Result<()> {
        let has_changed = !here.is_empty()
            && self.all.send_if_modified(|all| {
                let unsettled = all.values_mut().filter(|device| device.sites.is_none());
                let mut has_changed = false;
                for device in unsettled {
                    device.sites = Some(here.clone());
                    has_changed = true;
                }
                has_changed
            });
        if has_changed {
            file::write(&self.path, &*self.all.borrow())?;
        }
        Ok(())
    }

    /// The LANs of all devices.
    pub(crate) fn sites(&self) -> BTreeSet<Site> {
        let all = self.all.borrow();
        all.values()
            .flat_map(|device| device.sites.iter().flatten().cloned())
            .collect()
    }

    fn save(&self, all: BTreeMap<String, Device>) -> Result<()> {
        file::write(&self.path, &all)?;
        self.all.send_replace(all);
        Ok(())
    }
}

fn missing(name: &str) -> String {
    format!("there is no device {name:?}: `hopmesh hub device list` lists them")
}

impl Device {
    /// Takes some milliseconds, on purpose.
    pub(crate) fn has_password(&self, password: &[u8]) -> bool {
        let PasswordHash {
            iterations,
            salt,
            hash,
        } = &self.password;
        pbkdf2::verify(PBKDF2_HMAC_SHA256, *iterations, salt, password, hash).is_ok()
    }
}

/// A number that is equal on all hubs at which a device has the same name and password. Other hubs
/// learn it, so it takes as long to compute as the check of a password.
pub(crate) fn fingerprint(name: &str, password: &[u8]) -> u32 {
    let salt = format!("hopmesh hub device {name}");
    let mut bytes = [0; size_of::<u32>()];
    pbkdf2::derive(
        PBKDF2_HMAC_SHA256,
        FINGERPRINT_ITERATIONS,
        salt.as_bytes(),
        password,
        &mut bytes,
    );
    u32::from_be_bytes(bytes)
}

impl Rules {
    pub(crate) fn grants(&self) -> Grants {
        let publish = self
            .publish
            .iter()
            .map(|filter| (Action::Publish, filter.clone()));
        Grants(
            publish
                .chain(
                    self.subscribe
                        .iter()
                        .map(|filter| (Action::Subscribe, filter.clone())),
                )
                .collect(),
        )
    }

    /// Fills in what the command has left out, and checks the filters.
    fn complete(mut self, name: &str, earlier: Option<&Self>) -> Result<Self> {
        if let Some(earlier) = earlier {
            for (given, kept) in [
                (&mut self.publish, &earlier.publish),
                (&mut self.subscribe, &earlier.subscribe),
            ] {
                if given.is_empty() {
                    given.clone_from(kept);
                }
            }
        } else if self.publish.is_empty() && self.subscribe.is_empty() {
            self.publish = DEFAULT_PUBLISH
                .map(|filter| filter.replace("NAME", name))
                .into();
            self.subscribe = DEFAULT_SUBSCRIBE
                .map(|filter| filter.replace("NAME", name))
                .into();
        }
        // The empty filter stands for no topics.
        self.publish.retain(|filter| !filter.is_empty());
        self.subscribe.retain(|filter| !filter.is_empty());
        for filter in self.publish.iter().chain(&self.subscribe) {
            ensure!(
                hub_broker::is_filter(filter) && !filter.starts_with("$share/"),
                "{filter:?} is not a topic filter: + replaces a whole level, and # must be the \
                 last one"
            );
        }
        ensure!(
            self.publish.len() + self.subscribe.len() <= DEVICE_FILTERS_MAX,
            "a device has at most {DEVICE_FILTERS_MAX} filters: use wildcards"
        );
        self.needs_tls |= earlier.is_some_and(|rules| rules.needs_tls);
        Ok(self)
    }
}

impl PasswordHash {
    fn new(password: &str) -> Self {
        let mut new = Self {
            iterations: PASSWORD_ITERATIONS,
            salt: sdk::random(),
            hash: [0; 32],
        };
        pbkdf2::derive(
            PBKDF2_HMAC_SHA256,
            new.iterations,
            &new.salt,
            password.as_bytes(),
            &mut new.hash,
        );
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOWHERE: &BTreeSet<Site> = &BTreeSet::new();

    #[test]
    fn a_change_keeps_what_it_does_not_name_and_the_file_has_no_password() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("devices.json");
        let devices = Devices::open(&path).unwrap();
        let with_tls = Rules {
            needs_tls: true,
            ..Rules::default()
        };
        let (rules, password) = devices
            .add("plug", with_tls, Password::Unchanged, NOWHERE)
            .unwrap();
        let password = password.unwrap();
        assert!(rules.grants().allows(Action::Publish, "tele/plug/power"));
        assert!(
            !rules
                .grants()
                .allows(Action::Publish, "zigbee2mqtt/plug/set")
        );
        assert!(!rules.grants().allows(Action::Subscribe, "tele/door/code"));

        let narrow = Rules {
            publish: vec!["a".into()],
            ..Rules::default()
        };
        assert_eq!(
            devices
                .add("plug", narrow.clone(), Password::Unchanged, NOWHERE)
                .unwrap()
                .1,
            None
        );
        let stored = Devices::open(&path).unwrap().watch().borrow()["plug"].clone();
        assert_eq!(
            stored.rules,
            Rules {
                publish: narrow.publish,
                ..rules
            }
        );
        assert!(stored.has_password(password.as_bytes()) && !stored.has_password(b""));
        assert!(!std::fs::read_to_string(&path).unwrap().contains(&password));

        let deaf = Rules {
            subscribe: vec![String::new()],
            ..Rules::default()
        };
        let (rules, _) = devices
            .add("plug", deaf, Password::Random, NOWHERE)
            .unwrap();
        assert_eq!(
            rules,
            Rules {
                subscribe: vec![],
                ..stored.rules
            }
        );
        assert!(!devices.watch().borrow()["plug"].has_password(password.as_bytes()));
    }

    #[test]
    fn invalid_names_filters_and_passwords_change_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let devices = Devices::open(&directory.path().join("devices.json")).unwrap();
        for name in ["", "#", "+", "a/b"] {
            assert!(
                devices
                    .add(name, Rules::default(), Password::Random, NOWHERE)
                    .is_err(),
                "{name}"
            );
        }
        let invalid = Rules {
            subscribe: vec!["a/#/b".into()],
            ..Rules::default()
        };
        assert!(
            devices
                .add("plug", invalid, Password::Random, NOWHERE)
                .is_err()
        );
        assert!(
            devices
                .add(
                    "plug",
                    Rules::default(),
                    Password::Given(String::new()),
                    NOWHERE
                )
                .is_err()
        );
        assert!(devices.watch().borrow().is_empty());
    }
}
