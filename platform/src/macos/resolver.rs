//! The system's resolver: its name servers, and our files in `/etc/resolver`.

use std::fs;
use std::path::Path;

use anyhow::Result;
use async_trait::async_trait;
use nix::net::if_::if_nametoindex;

use super::resolver_files::{ResolverFiles, parse_settings};
pub use crate::host::ResolverSettings as Settings;
use crate::host::{Journal, ResolverPlan};
use crate::portable::resolver::Resolver;

/// Reads the settings of the primary network service, which macOS copies to resolv.conf. Our files
/// never appear there.
#[must_use]
pub fn settings() -> Settings {
    let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    parse_settings(&text, |interface| if_nametoindex(interface).ok())
}

pub(crate) fn open() -> Box<dyn Resolver> {
    Box::new(ResolverFiles::at(Path::new("/etc/resolver")))
}

#[async_trait]
impl Resolver for ResolverFiles {
    async fn apply(&mut self, plan: &ResolverPlan, journal: &dyn Journal) -> Result<()> {
        self.write(plan, journal)
    }

    async fn restore(&mut self, journal: &dyn Journal) -> Result<bool> {
        self.remove(journal)
    }

    fn is_lost(&self, plan: &ResolverPlan) -> bool {
        !self.are_written(plan)
    }

    fn method(&self) -> &'static str {
        "files in /etc/resolver"
    }
}
