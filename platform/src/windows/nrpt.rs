//! Split DNS by the Name Resolution Policy Table (NRPT), whose rules are registry keys ([MS-GPNRPT]
//! section 2.2.2).
//!
//! Rules outlive the process, so they are journalled first. Their keys are volatile, and end with a
//! reboot in any case. **Must never** remove another program's rule.

use std::io;

use anyhow::{Context, Result};
use async_trait::async_trait;
use minicbor::{Decode, Encode};
use windows_registry::LOCAL_MACHINE;
use windows_service::service::ServiceAccess;
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use windows_sys::Win32::System::Services::{
    ControlService, SERVICE_CONTROL_PARAMCHANGE, SERVICE_STATUS,
};

use super::resolver::{TCPIP, adapters};
use crate::host::{Journal, JournalFile, ResolverPlan};
use crate::portable::resolver::Resolver;

/// The rules of this machine.
pub(super) const LOCAL_RULES: &str =
    r"SYSTEM\CurrentControlSet\Services\Dnscache\Parameters\DnsPolicyConfig";
/// The rules of group policies. If there is one, Windows ignores all local rules.
const POLICY_RULES: &str = r"SOFTWARE\Policies\Microsoft\Windows NT\DNSClient\DnsPolicyConfig";
/// The beginning of the names of our rules.
const PREFIX: &str = "Hopmesh ";
/// Windows ignores a rule with more zones.
const ZONES_PER_RULE_MAX: usize = 50;
/// The value of `ConfigOptions` for a rule that names servers.
const GENERIC_SERVERS: u32 = 8;
/// The value with an interface's search domains.
const SEARCH_LIST: &str = "SearchList";

const JOURNAL: JournalFile = JournalFile {
    name: "resolver",
    subject: "to the name resolution policy",
    remedy: "restart Windows, which removes them",
};

/// The registry keys that we change.
#[derive(Default, Encode, Decode)]
struct Changes {
    #[n(0)]
    rules: Vec<String>,
    /// The settings of our interface, if they have a search domain.
    #[n(1)]
    interface: Option<String>,
}

struct Nrpt;

pub(crate) fn open() -> Box<dyn Resolver> {
    Box::new(Nrpt)
}

#[async_trait]
impl Resolver for Nrpt {
    async fn apply(&mut self, plan: &ResolverPlan, journal: &dyn Journal) -> Result<()> {
        let mut stale: Changes = JOURNAL.read(journal)?.unwrap_or_default();
        let rules = rules(plan);
        let adapter = adapters()
            .unwrap_or_default()
            .into_iter()
            .find(|adapter| adapter.index == plan.index);
        let interface = adapter.map(|adapter| format!(r"{TCPIP}\Interfaces\{}", adapter.guid));
        let search = interface.zip(plan.search.as_ref());
        let changes = Changes {
            rules: rules.iter().map(Rule::key).collect(),
            interface: search.as_ref().map(|(key, _)| key.clone()),
        };

        stale.rules.retain(|key| !changes.rules.contains(key));
        if stale.interface != changes.interface {
            remove_search(stale.interface.as_deref());
        }

        // Old rules go last, so that no name of the mesh is without one in between.
        let both = [changes.rules.as_slice(), &stale.rules].concat();
        JOURNAL.write(
            journal,
            &Changes {
                rules: both,
                interface: changes.interface.clone(),
            },
        )?;

        let written =
            rules
                .iter()
                .try_for_each(|rule| rule.write(plan))
                .and_then(|()| match search {
                    Some((key, domain)) => Ok(LOCAL_MACHINE
                        .create(key)?
                        .set_string(SEARCH_LIST, domain.as_str())?),
                    None => Ok(()),
                });
        let written =
            written.context("cannot add a name resolution rule, which needs an administrator");
        let replaced = written.and_then(|()| remove_rules(&stale.rules));
        notify();
        replaced?;

        JOURNAL.write(journal, &changes)?;
        Ok(())
    }

    async fn restore(&mut self, journal: &dyn Journal) -> Result<bool> {
        let Some(Changes { rules, interface }) = JOURNAL.read(journal)? else {
            return Ok(false);
        };
        remove_rules(&rules)?;
        remove_search(interface.as_deref());
        notify();
        JOURNAL.clear(journal)?;
        Ok(true)
    }

    fn is_lost(&self, plan: &ResolverPlan) -> bool {
        !rules(plan).iter().all(|rule| exists(&rule.key()))
    }

    fn method(&self) -> &'static str {
        "rules in the name resolution policy table"
    }
}

struct Rule {
    table: &'static str,
    name: String,
    /// Each begins with a dot. A dot alone stands for all names.
    zones: Vec<String>,
}

/// The rules for a plan, in each table that needs them.
fn rules(plan: &ResolverPlan) -> Vec<Rule> {
    let everything = plan.is_everything.then(|| ".".to_owned());
    let zones: Vec<String> = plan
        .zones
        .iter()
        .map(|zone| format!(".{zone}"))
        .chain(everything)
        .collect();

    let policies = LOCAL_MACHINE.open(POLICY_RULES);
    let has_policy = policies.is_ok_and(|key| {
        key.keys()
            .is_ok_and(|mut names| names.any(|name| !name.starts_with(PREFIX)))
    });

    let mut rules = vec![];
    for table in [LOCAL_RULES]
        .into_iter()
        .chain(has_policy.then_some(POLICY_RULES))
    {
        for (number, zones) in zones.chunks(ZONES_PER_RULE_MAX).enumerate() {
            rules.push(Rule {
                table,
                name: format!("{PREFIX}{} {number}", plan.interface),
                zones: zones.to_vec(),
            });
        }
    }
    rules
}

impl Rule {
    fn key(&self) -> String {
        format!(r"{}\{}", self.table, self.name)
    }

    fn write(&self, plan: &ResolverPlan) -> io::Result<()> {
        // The table itself must not be volatile, or it could hold no lasting rules of others.
        let table = LOCAL_MACHINE.create(self.table)?;
        let rule = table
            .options()
            .read()
            .write()
            .create()
            .volatile()
            .open(&self.name)?;
        let servers: Vec<String> = plan.servers.iter().map(ToString::to_string).collect();
        rule.set_u32("Version", 1)?;
        rule.set_multi_string("Name".to_owned(), &self.zones)?;
        rule.set_string("GenericDNSServers", servers.join(";"))?;
        Ok(rule.set_u32("ConfigOptions", GENERIC_SERVERS)?)
    }
}

fn remove_rules(keys: &[String]) -> Result<()> {
    for key in keys.iter().filter(|key| exists(key)) {
        LOCAL_MACHINE
            .remove_tree(key)
            .with_context(|| format!(r"cannot remove HKLM\{key}"))?;
    }
    Ok(())
}

fn remove_search(interface: Option<&str>) {
    let Some(key) = interface else { return };
    let settings = LOCAL_MACHINE.options().write().open(key);
    let _gone_with_the_interface = settings.and_then(|settings| settings.remove_value(SEARCH_LIST));
}

fn exists(key: &str) -> bool {
    LOCAL_MACHINE.open(key).is_ok()
}

/// Makes the DNS client read its settings again, and forget the answers of other servers.
#[expect(unsafe_code, reason = "no crate wraps these calls")]
fn notify() {
    #[link(name = "dnsapi")]
    unsafe extern "system" {
        safe fn DnsFlushResolverCache() -> i32;
    }
    let manager = ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT);
    if let Ok(client) =
        manager.and_then(|it| it.open_service("Dnscache", ServiceAccess::PAUSE_CONTINUE))
    {
        let mut status = SERVICE_STATUS::default();
        // SAFETY: the handle is open, and the call only writes `status`.
        unsafe {
            ControlService(
                client.raw_handle(),
                SERVICE_CONTROL_PARAMCHANGE,
                &mut status,
            )
        };
    }
    DnsFlushResolverCache();
}
