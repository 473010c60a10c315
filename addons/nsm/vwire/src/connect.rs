//! `hopmesh wire connect`.

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ipnet::IpNet;
use nsm_protocol::connection::{Connection, State};
use sdk::Options;

use crate::agent::{self, Agent};
use crate::client::Client;
use crate::list::Vwire;
use crate::manager::{self, Grant};
use crate::namespace::{Target, Undo};

#[derive(clap::Args)]
pub(crate) struct Connect {
    /// Name of the service; SERVICE@NETWORK for another network of this machine
    service: String,
    /// A label for selecting the endpoint. The label `name` is the DNS name [default: that of the namespace or container]
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::label)]
    label: Vec<(String, String)>,
    #[command(flatten)]
    target: Target,
    /// Name of the new interface [default: hw- and the ID of the wire]
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// A prefix from which the wire must not take addresses or routes; a shorter route still applies
    #[arg(long, value_name = "PREFIX")]
    exclude: Vec<IpNet>,
    /// Write the service's DNS servers to this file, and restore it at the end
    #[arg(long, value_name = "FILE")]
    resolv_conf: Option<PathBuf>,
    /// Do not go into the background
    #[arg(long)]
    pub(crate) foreground: bool,
}

impl Connect {
    pub(crate) async fn run(&self, options: &Options) -> Result<()> {
        let namespace = self.target.find()?;
        let id = crate::new_id();
        let interface = self.interface.clone().unwrap_or_else(|| format!("hw-{id}"));
        let _entry = Agent::enter(options, &id, &self.service, Some(interface.clone()))?;
        let client =
            Client::new(options, &namespace, self.connection(id), [("name".into(), interface)].into());
        let result = sdk::serve(async {
            client.request(State::Up).await.map_err(|error| Grant::Connect.explain(error, &self.service))?;
            let mut granted = client.granted.subscribe();
            let _undo = self.resolv_conf.as_deref().map(preserve).transpose()?;
            self.write_resolv_conf(&granted.borrow())?;
            let vwire = Vwire::from(&*granted.borrow());
            agent::ready(options, &vwire.summary(), serde_json::to_value(&vwire)?)?;
            let follow = async {
                loop {
                    granted.changed().await?;
                    self.write_resolv_conf(&granted.borrow())?;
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

    fn connection(&self, id: String) -> Connection {
        let name = self.target.name().map(|name| name.to_lowercase().replace(['_', '.'], "-"));
        let name = name.filter(|name| crate::dns::is_label(name)).map(|name| ("name".into(), name));
        let labels = name.into_iter().chain(self.label.clone()).collect();
        let mut connection =
            Connection { id, network_service: self.service.clone(), labels, ..Default::default() };
        let ip = connection.context.get_or_insert_default().ip_context.get_or_insert_default();
        ip.excluded_prefixes = self.exclude.iter().map(IpNet::to_string).collect();
        connection
    }

    /// Writes in place, because running programs see the file through a bind mount.
    fn write_resolv_conf(&self, connection: &Connection) -> Result<()> {
        let Some(path) = &self.resolv_conf else { return Ok(()) };
        let configs = manager::dns_configs(connection);
        let servers =
            configs.iter().flat_map(|config| &config.dns_server_ips).flat_map(|text| text.parse::<IpAddr>());
        let mut text: String = servers.map(|server| format!("nameserver {server}\n")).collect();
        ensure!(!text.is_empty(), "the service has no DNS server: omit --resolv-conf");
        let mut domains: Vec<_> = configs.iter().flat_map(|config| config.search_domains.clone()).collect();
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

/// Ensures that the file is later restored, or removed if it does not exist yet. The file stays locked until
/// then, because a second wire would restore the servers of the first.
fn preserve(path: &Path) -> Result<(Undo, File)> {
    let directory = path.parent().unwrap_or(path);
    let had_directory = directory.exists();
    let had_file = path.exists();
    let file = fs::create_dir_all(directory)
        .and_then(|()| File::options().read(true).append(true).create(true).open(path))
        .with_context(|| format!("cannot write {}", path.display()))?;
    ensure!(file.try_lock().is_ok(), "another wire uses {}: close it, or omit --resolv-conf", path.display());
    let before = std::io::read_to_string(&file)?;
    let mut undo = Undo::new(&[path.as_ref(), directory.as_ref(), before.as_ref()])?;
    if !had_directory {
        undo.push(r#"rmdir -- "$2""#)?;
    }
    undo.push(if had_file { r#"printf %s "$3" > "$1""# } else { r#"rm -- "$1""# })?;
    Ok((undo, file))
}
