//! A workload as people write it: options, a TOML file with the same keys, or both.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use data_encoding::BASE64;
use serde::Deserialize;
use serde_json::Value;
use work_model::{Container, Labels, Template, Volume, Workload};

use super::quantity;
use crate::limits::{ETCD_MEMBERS_DEFAULT, GRACE_DEFAULT_S};
use crate::replacement;

#[derive(Debug, clap::Args)]
pub(super) struct Definition {
    /// TOML file with settings, which the options override
    file: Option<PathBuf>,
    /// Number of copies [default: as many as the workload has now, or 1]
    #[arg(long, value_name = "NUMBER")]
    replicas: Option<u32>,
    /// Container image, for machines with podman
    #[arg(long)]
    image: Option<String>,
    /// The program that replaces the entry point of the image
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Port to publish, such as 8080 or udp/53
    #[arg(long)]
    port: Option<String>,
    /// Health check of the port: none, tcp or http:PATH [default: tcp]
    #[arg(long, value_name = "CHECK")]
    health: Option<String>,
    /// Memory of each replica, such as 512M
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Cores of each replica, such as 0.5
    #[arg(long)]
    cpus: Option<String>,
    /// An environment variable
    #[arg(long, value_name = "KEY=VALUE", value_parser = quantity::pair)]
    env: Vec<(String, String)>,
    /// A private directory that outlives the replica, which then stays on its machine
    #[arg(long, value_name = "PATH")]
    volume: Vec<String>,
    /// A label that machines must have, such as gpu=yes or node=NAME
    #[arg(long, value_name = "KEY=VALUE", value_parser = quantity::pair)]
    require: Vec<(String, String)>,
    /// Time for which a silent machine keeps its replicas [default: 60]
    #[arg(long, value_name = "SECONDS")]
    grace: Option<u32>,
    /// Never run a replica twice, even in a partition; implies --etcd 3
    #[arg(long)]
    exclusive: bool,
    /// Give the workload its own etcd with 3 or 5 members
    #[arg(long, value_name = "MEMBERS")]
    etcd: Option<u32>,
    /// The program and its arguments; with an image, the arguments for its entry point
    #[arg(last = true)]
    command: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    command: Vec<String>,
    args: Vec<String>,
    directory: Option<String>,
    replicas: Option<u32>,
    image: Option<String>,
    port: Option<Value>,
    health: Option<String>,
    memory: Option<Value>,
    cpus: Option<Value>,
    env: BTreeMap<String, Value>,
    required_env: Vec<String>,
    files: BTreeMap<String, String>,
    volumes: Vec<String>,
    require: Labels,
    grace: Option<u32>,
    exclusive: bool,
    etcd: Option<u32>,
}

impl Definition {
    pub(super) fn read(self, topic: Option<String>) -> Result<replacement::Definition> {
        let Some(path) = &self.file else {
            return self.complete(File::default(), topic);
        };
        let text = std::fs::read_to_string(path).with_context(|| {
            format!(
                "cannot read {} (a command belongs after `--`)",
                path.display()
            )
        })?;
        let file =
            toml::from_str(&text).with_context(|| format!("cannot use {}", path.display()))?;
        self.complete(file, topic)
    }

    fn complete(self, file: File, topic: Option<String>) -> Result<replacement::Definition> {
        Ok(replacement::Definition {
            states_replicas: self.replicas.or(file.replicas).is_some(),
            workload: self.merge(file, topic)?.into(),
        })
    }

    fn merge(self, file: File, topic: Option<String>) -> Result<Workload> {
        let variables = file.env.into_iter().map(|(key, value)| (key, text(value)));
        let files = file
            .files
            .into_iter()
            .map(|(path, text)| (path, BASE64.encode(text.as_bytes())));
        let image = self.image.or(file.image);
        let (command, arguments) = match self.entrypoint {
            Some(program) => (vec![program], self.command),
            None if self.command.is_empty() => (file.command, file.args),
            // The command for a message runs beside the main process, so it has no entry point.
            None if image.is_some() && topic.is_none() => (file.command, self.command),
            None => (self.command, vec![]),
        };
        let container = Container {
            name: "main".into(),
            image,
            command,
            arguments,
            directory: file.directory,
            environment: variables.chain(self.env).collect(),
            files: files.collect(),
            volumes: volumes([file.volumes, self.volume].concat())?,
            memory_bytes: either(self.memory, file.memory, quantity::bytes)?.unwrap_or(0),
            millicpus: either(self.cpus, file.cpus, quantity::millicpus)?.unwrap_or(0),
            ..Container::default()
        };
        for name in &file.required_env {
            ensure!(
                container
                    .environment
                    .get(name)
                    .is_some_and(|it| !it.is_empty()),
                "the file needs a value for {name}: add --env {name}=VALUE"
            );
        }
        let is_exclusive = self.exclusive || file.exclusive;
        let etcd_default = if is_exclusive {
            ETCD_MEMBERS_DEFAULT
        } else {
            0
        };
        Ok(Workload {
            replicas: self.replicas.or(file.replicas).unwrap_or(1),
            template: Template {
                containers: vec![container],
                ports: either(self.port, file.port, quantity::port)?
                    .into_iter()
                    .collect(),
                health: self.health.or(file.health).unwrap_or_default(),
                topic,
                ..Template::default()
            },
            selector: file.require.into_iter().chain(self.require).collect(),
            grace_s: self.grace.or(file.grace).unwrap_or(GRACE_DEFAULT_S),
            is_exclusive,
            etcd_members: self.etcd.or(file.etcd).unwrap_or(etcd_default),
            ..Workload::default()
        })
    }
}

fn either<T>(
    option: Option<String>,
    key: Option<Value>,
    parse: fn(&str) -> Result<T>,
) -> Result<Option<T>> {
    option.or(key.map(text)).as_deref().map(parse).transpose()
}

/// Converts a TOML value to text, so that numbers need no quotes.
fn text(value: Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn volumes(paths: Vec<String>) -> Result<BTreeMap<String, Volume>> {
    let mut volumes = BTreeMap::<String, Volume>::new();
    for path in paths {
        let volume = Volume::at(&path);
        if volume.name.is_empty() {
            bail!("{path:?} cannot be a volume: name a directory such as /srv/data");
        }
        if let Some((other, _)) = volumes
            .iter()
            .find(|(other, known)| **other != path && **known == volume)
        {
            bail!("the volumes {other} and {path} would share their data: rename one");
        }
        volumes.insert(path, volume);
    }
    Ok(volumes)
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    fn workload(line: &str, file: &str) -> Result<Workload> {
        let matches =
            Definition::augment_args(clap::Command::new("run")).get_matches_from(line.split(' '));
        Definition::from_arg_matches(&matches)?.merge(toml::from_str(file)?, None)
    }

    #[test]
    fn arguments_keep_the_entry_point_of_an_image() {
        let main = |line| workload(line, "").unwrap().template.containers.remove(0);
        let kept = main("run --image redis -- --save 60");
        assert_eq!(
            (kept.command.len(), kept.arguments.join(" ")),
            (0, "--save 60".into())
        );
        assert_eq!(
            main("run --image redis --entrypoint sh -- -c id").command,
            ["sh"]
        );
        assert_eq!(main("run -- /bin/sleep 60").command, ["/bin/sleep", "60"]);
    }

    #[test]
    fn the_shipped_database_needs_a_password() {
        let database = |line| workload(line, include_str!("../../postgres.toml"));
        for line in ["run", "run --env PASSWORD="] {
            let refusal = database(line).unwrap_err().to_string();
            assert!(refusal.contains("--env PASSWORD="), "{refusal}");
        }
        database("run --env PASSWORD=mine").unwrap();
    }

    #[test]
    fn options_override_the_file() {
        let file = "command = ['/bin/db']\nmemory = '2G'\ncpus = 0.5\nport = 5432\nenv.N = \
            1\nfiles.'/a' = 'b'";
        let db = workload(
            "run --exclusive --volume /srv/db --memory 1G ./postgres.toml",
            file,
        )
        .unwrap();
        let main = &db.template.containers[0];
        assert_eq!(
            (db.etcd_members, main.memory_bytes, main.millicpus),
            (3, 1 << 30, 500)
        );
        assert_eq!(
            [
                &main.environment["N"],
                &main.files["/a"],
                &main.volumes["/srv/db"].name
            ],
            ["1", "Yg==", "srv-db"]
        );
        assert!(workload("run", "replica = 2").is_err());
        assert!(workload("run --volume /a/b --volume /a-b", "").is_err());
    }
}
