//! Keeps an offered LAN port closed while the machine visits another LAN.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hub::Site;
use tokio::time::timeout;
use work_model::Share;

use crate::agent::{Agent, Settings};
use crate::limits::LAN_INTERVAL;

/// Follows the machine's LANs while it offers a port. A new port gets the first LANs that the agent
/// sees, and so does one of version 0.3.
pub(crate) async fn follow(agent: &Agent) {
    let mut settings = agent.settings.subscribe();
    loop {
        drop(settings.wait_for(|it| !ports(it).is_empty()).await);
        let earlier = agent.services.survey.borrow().clone();
        agent.services.survey.replace(earlier.renew().await);

        let here = agent.services.survey.borrow().sites();
        let mut new = ports(&agent.settings.borrow());
        new.retain(|port| agent.sites_of(port).is_empty());
        if !new.is_empty() && !here.is_empty() {
            let new = new.into_iter().map(|port| (port, here.clone()));
            if let Err(error) = agent.change_settings(|it| it.lan_sites.extend(new)) {
                tracing::warn!("a LAN port stays closed until the disk has room: {error:#}");
            }
        }
        let _due = timeout(LAN_INTERVAL, settings.changed()).await;
    }
}

impl Agent {
    /// Whether a LAN port is open to a client with a private address.
    pub(crate) fn is_in_lan_of(&self, port: &Share, client: IpAddr) -> bool {
        let survey = self.services.survey.borrow();
        !self.is_away_from(port) && !survey.is_foreign(client, &self.sites_of(port))
    }

    /// Whether the machine has left the LANs in which a port was offered.
    pub(crate) fn is_away_from(&self, port: &Share) -> bool {
        let survey = self.services.survey.borrow();
        survey.is_away_from(&self.sites_of(port))
    }

    fn sites_of(&self, port: &Share) -> BTreeSet<Site> {
        let settings = self.settings.borrow();
        let found = settings.lan_sites.iter().find(|(share, _)| share == port);
        found.map(|(_, sites)| sites.clone()).unwrap_or_default()
    }
}

fn ports(settings: &Settings) -> Vec<Share> {
    let shares = settings.offer.iter().flat_map(|offer| &offer.shares);
    let ports = shares.filter(|share| matches!(share, Share::LanPort { .. }));
    ports.cloned().collect()
}
