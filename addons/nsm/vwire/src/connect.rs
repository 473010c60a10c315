//! `hopmesh wire connect`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use ipnet::IpNet;
use nsm_protocol::connection::Connection;
use nsm_protocol::permanent::Permanent;
use ring::digest::{SHA256, digest};
use sdk::Options;
use serde_json::{Value, json};

use crate::agent::{self, Agent, Entry, Lifetime};
use crate::client::Client;
use crate::limits::VWIRES_MAX;
use crate::list::Vwire;
use crate::manager::{self, Grant};
use crate::namespace::{Namespace, Target};
use crate::{original, permanent};

#[derive(clap::Args)]
pub(crate) struct Connect {
    /// Name of the service; SERVICE@NETWORK for another network of this machine
    service: String,
    /// A label for selecting the endpoint. The label `name` is the DNS name [default: that of the
    /// namespace or container]
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::label)]
    label: Vec<(String, String)>,
    #[command(flatten)]
    target: Target,
    /// Name of the new interface [default: hw- and the ID of the wire]
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// A prefix from which the wire must not take addresses or routes; a shorter route still
    /// applies
    #[arg(long, value_name = "PREFIX")]
    exclude: Vec<IpNet>,
    /// Write the service's DNS servers to this file, and restore it at the end
    #[arg(long, value_name = "FILE")]
    resolv_conf: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) lifetime: Lifetime,
}

impl Connect {
    pub(crate) async fn make_permanent(&self, options: &Options) -> Result<()> {
        self.target.require_named()?;
        self.resolv_conf
            .as_deref()
            .map(original::check_permanent)
            .transpose()?;
        // With the ID of the same command's running agent, the unit continues that wire.
        let namespace = self.target.find()?;
        let mut derived: BTreeSet<_> = (0..VWIRES_MAX)
            .map(|number| self.derive_id(options, &namespace, number))
            .collect();
        for permanent in Permanent::all(options) {
            derived.remove(&permanent.id);
        }
        let running = Agent::all(options)
            .into_iter()
            .filter(|agent| derived.contains(&agent.id));
        let id = match running.max_by_key(permanent::can_take_over) {
            Some(agent) if permanent::can_take_over(&agent) => agent.id,
            Some(Agent { id, .. }) => bail!(
                "the wire {id} runs with other arguments, in the foreground or in a unit: \
                 stop its unit, or run `hopmesh wire remove {id}`"
            ),
            None => crate::new_id(),
        };
        permanent::create(options, self.agent(id), &self.target).await
    }

    pub(crate) async fn run(&self, options: &Options) -> Result<()> {
        self.target.require_named()?;
        let backup = permanent::id_from_unit()
            .map(|id| permanent::backup_file(options, &id))
            .transpose()?;
        let result = self.serve(options, backup.as_deref()).await;
        // A backup remains if the wire has not come up since a power failure.
        result.and(backup.as_deref().map_or(Ok(()), original::restore))
    }

    async fn serve(&self, options: &Options, backup: Option<&Path>) -> Result<()> {
        let namespace = self.target.find()?;
        let (id, _entry) = self.enter(options, &namespace)?;
        let interface = self.interface(&id);
        let client = Client::new(
            options,
            &namespace,
            self.connection(options, id),
            [("name".into(), interface)].into(),
        );
        let result = sdk::serve(async {
            client
                .open()
                .await
                .map_err(|error| Grant::Connect.explain(error, &self.service))?;
            let mut granted = client.granted.subscribe();
            let preserve = |path| original::preserve(path, backup);
            let _undo = self.resolv_conf.as_deref().map(preserve).transpose()?;
            self.write_files(options, &granted.borrow())?;
            let vwire = Vwire::from(&*granted.borrow());
            agent::ready(options, &vwire.summary(), serde_json::to_value(&vwire)?)?;
            let follow = async {
                loop {
                    granted.changed().await?;
                    self.write_files(options, &granted.borrow())?;
                }
            };
            tokio::select! {
                () = client.heal() => Ok(()),
                () = namespace.ended() => Ok(()),
                result = follow => result,
            }
        })
        .await;
        client.close().await;
        result
    }

    /// Chooses the ID of the wire, and registers this process with it.
    ///
    /// A repeated command chooses the ID of its killed predecessor, and so continues that wire. It
    /// skips the IDs of running agents and of permanent wires.
    fn enter(&self, options: &Options, namespace: &Namespace) -> Result<(String, Entry)> {
        let directory = File::open(agent::directory(options)?)?;
        directory.lock()?;
        let id = permanent::id_from_unit().unwrap_or_else(|| {
            let running = Agent::all(options).into_iter().map(|agent| agent.id);
            let taken: BTreeSet<_> = running
                .chain(Permanent::all(options).into_iter().map(|one| one.id))
                .collect();
            let mut derived =
                (0..=taken.len()).map(|number| self.derive_id(options, namespace, number));
            derived
                .find(|id| !taken.contains(id))
                .unwrap_or_else(crate::new_id)
        });
        Ok((id.clone(), self.agent(id).enter(options)?))
    }

    /// With `--interface`, the ID does not depend on the service and the labels. A command that
    /// changes them then replaces the killed agent's wire, whose interface still has that name.
    fn derive_id(&self, options: &Options, namespace: &Namespace, number: usize) -> String {
        let uid = rustix::process::geteuid().as_raw();
        let wire = match &self.interface {
            Some(interface) => json!(interface),
            None => json!([self.service, self.label]),
        };
        hash(&json!([
            options.network,
            uid,
            namespace.inode,
            number,
            wire
        ]))
    }

    fn agent(&self, id: String) -> Agent {
        let interface = self.interface(&id);
        Agent::new(id, &self.service, Some(interface))
    }

    fn interface(&self, id: &str) -> String {
        self.interface.clone().unwrap_or_else(|| format!("hw-{id}"))
    }

    fn connection(&self, options: &Options, id: String) -> Connection {
        let name = self
            .target
            .name()
            .map(|name| name.to_lowercase().replace(['_', '.'], "-"));
        let name = name
            .filter(|name| crate::dns::is_label(name))
            .map(|name| ("name".into(), name));
        let labels = name.into_iter().chain(self.label.clone()).collect();
        let mut connection = Connection {
            id,
            network_service: self.service.clone(),
            labels,
            ..Default::default()
        };
        let ip = connection
            .context
            .get_or_insert_default()
            .ip_context
            .get_or_insert_default();
        ip.excluded_prefixes = self.exclude.iter().map(IpNet::to_string).collect();
        ip.src_ip_addrs = permanent::load_addresses(options);
        connection
    }

    /// Applies the manager's latest reply to the files of the wire.
    fn write_files(&self, options: &Options, connection: &Connection) -> Result<()> {
        permanent::store_addresses(options, &manager::ip_context(connection).src_ip_addrs);
        self.write_resolv_conf(connection)
    }

    /// Writes in place, because running programs see the file through a bind mount.
    fn write_resolv_conf(&self, connection: &Connection) -> Result<()> {
        let Some(path) = &self.resolv_conf else {
            return Ok(());
        };
        let configs = manager::dns_configs(connection);
        let servers = configs
            .iter()
            .flat_map(|config| &config.dns_server_ips)
            .flat_map(|text| text.parse::<IpAddr>());
        let mut text: String = servers
            .map(|server| format!("nameserver {server}\n"))
            .collect();
        ensure!(
            !text.is_empty(),
            "the service has no DNS server: omit --resolv-conf"
        );
        let mut domains: Vec<_> = configs
            .iter()
            .flat_map(|config| config.search_domains.clone())
            .collect();
        domains.retain(|domain| crate::is_plain(domain));
        if !domains.is_empty() {
            text += &format!("search {}\n", domains.join(" "));
        }
        if fs::read_to_string(path).is_ok_and(|current| current == text) {
            return Ok(());
        }
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Eight hexadecimal digits that are the same in every build, because agents of different builds
/// continue each other's wires.
fn hash(value: &Value) -> String {
    let hash = digest(&SHA256, value.to_string().as_bytes());
    let start = hash.as_ref().as_chunks().0[0];
    format!("{:08x}", u32::from_be_bytes(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_does_not_depend_on_the_compiler() {
        // printf '["home",0,1,0,"db"]' | sha256sum
        assert_eq!(hash(&json!(["home", 0, 1, 0, "db"])), "c0256363");
    }
}
