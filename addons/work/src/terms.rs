//! Changes this machine's offer at its owner's command.

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use work_model::{Internet, Labels, Offer};
use work_runtime::Request;

use crate::agent::Agent;
use crate::limits::DISK_DEFAULT;
use crate::{records, validation};

/// Held during a change, which can take minutes, so that a later one wins.
static CHANGING: Mutex<()> = Mutex::const_new(());

/// An [`Offer`] as its owner states it. An omitted limit stays as it was, so that a change of the
/// memory does not open the internet.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) millicpus: Option<u32>,
    pub(crate) labels: Labels,
    pub(crate) disk_bytes: Option<u64>,
    pub(crate) is_disk_reserved: Option<bool>,
    pub(crate) internet: Option<Internet>,
}

impl Terms {
    /// Whether they can start an offer. Other terms only change one.
    pub(crate) fn is_whole(&self) -> bool {
        self.memory_bytes.is_some() && self.millicpus.is_some()
    }

    fn complete(self, last: Offer) -> Offer {
        let mut labels = if self.is_whole() {
            Labels::new()
        } else {
            last.labels
        };
        labels.extend(self.labels);

        let disk_bytes = match last.disk_bytes {
            0 => DISK_DEFAULT,
            bytes => bytes,
        };
        let internet = match last.internet {
            Internet::Denied => Internet::Denied,
            Internet::Direct | Internet::ThroughExit => Internet::Direct,
        };
        Offer {
            memory_bytes: self.memory_bytes.unwrap_or(last.memory_bytes),
            millicpus: self.millicpus.unwrap_or(last.millicpus),
            labels,
            disk_bytes: self.disk_bytes.unwrap_or(disk_bytes),
            is_disk_reserved: self.is_disk_reserved.unwrap_or(last.is_disk_reserved),
            is_reservation_declined: (self.is_disk_reserved)
                .map_or(last.is_reservation_declined, |is_reserved| !is_reserved),
            internet: self.internet.unwrap_or(internet),
            shares: last.shares,
        }
    }
}

impl Agent {
    /// Lets the runner enforce a new offer, and saves it. Also returns the reason if this machine
    /// cannot reserve the disk.
    pub(crate) async fn make_offer(&self, terms: Terms) -> Result<(Offer, Option<String>)> {
        ensure!(
            !terms.labels.contains_key("node"),
            "the label `node` is always the machine's name: choose another"
        );

        let _changing = CHANGING.lock().await;
        let settings = self.settings.borrow().clone();
        let last = settings.offer.or(settings.withdrawn_offer);
        let has_default_disk = last.is_none() && terms.disk_bytes.is_none();
        let mut offer = terms.complete(last.unwrap_or_default());
        validation::check_labels(&offer.labels)?;
        offer.shares = self.runner.call(Request::Shares).await?;
        ensure!(
            records::fits(&self.lease_of(Some(offer.clone()))),
            "the labels and paths of the offer are too long together: offer a common parent folder"
        );

        let obstacle = self.reserve_disk(&mut offer, has_default_disk).await?;
        self.runner
            .call::<()>(Request::Limit(offer.clone()))
            .await?;
        self.change_settings(|settings| {
            settings.offer = Some(offer.clone());
            settings
                .lan_sites
                .retain(|(share, _)| offer.shares.contains(share));
        })?;
        Ok((offer, obstacle))
    }

    /// A reservation that exists or is demanded must succeed. For any other, it returns the obstacle.
    async fn reserve_disk(&self, offer: &mut Offer, may_shrink: bool) -> Result<Option<String>> {
        let bytes = offer.disk_bytes;
        if offer.is_disk_reserved || offer.is_reservation_declined {
            let request = Request::Reserve(offer.is_disk_reserved.then_some(bytes));
            return self.runner.call(request).await.map(|()| None);
        }

        let request = Request::TryReserve { bytes, may_shrink };
        let reserved: Result<u64, String> = self.runner.call(request).await?;
        if let Ok(bytes) = reserved {
            offer.disk_bytes = bytes;
            offer.is_disk_reserved = true;
        }
        Ok(reserved.err())
    }

    pub(crate) async fn withdraw_offer(&self) -> Result<()> {
        let _changing = CHANGING.lock().await;
        self.change_settings(|settings| {
            if let Some(offer) = settings.offer.take() {
                settings.withdrawn_offer = Some(offer);
            }
        })
    }
}
