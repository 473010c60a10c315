//! Converts a container: its program, resources, rights and probes.

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use work_model::{Container, Handler, Input, Probe, Pull, Role, Security};

use super::pod::Pod;
use super::port;
use super::quantity::{amount, saturate};
use crate::json::Json;
use crate::report::Report;

impl Pod<'_> {
    pub(super) fn container(&self, spec: &Value, role: Role, report: &mut Report) -> Container {
        let name = spec["name"].text();
        let mut probe = |field: &str| {
            report.take(
                self.probe(spec, &spec[field])
                    .with_context(|| format!("the {field} of {name}")),
            )?
        };
        let mut container = Container {
            name: name.to_owned(),
            command: spec["command"].strings(),
            arguments: spec["args"].strings(),
            directory: spec["workingDir"].word().map(str::to_owned),
            role,
            pull: pull(spec),
            security: self.security(&spec["securityContext"]),
            startup: probe("startupProbe"),
            readiness: probe("readinessProbe"),
            liveness: probe("livenessProbe"),
            post_start: report
                .take(self.handler(spec, spec.at("lifecycle.postStart")))
                .flatten(),
            pre_stop: report
                .take(self.handler(spec, spec.at("lifecycle.preStop")))
                .flatten(),
            input: match (spec["stdin"] == true, spec["stdinOnce"] == true) {
                (false, _) => Input::Closed,
                (true, false) => Input::Open,
                (true, true) => Input::Once,
            },
            has_terminal: spec["tty"] == true,
            ..Container::default()
        };
        add_image(&mut container, spec["image"].text(), report);
        add_resources(&mut container, &spec["resources"], report);
        self.add_environment(&mut container, spec, report);
        for mount in spec["volumeMounts"].items() {
            let added = self.add_mount(&mut container, spec, mount);
            report.take(added.with_context(|| format!("the mount of {}", mount["name"])));
        }
        container
    }

    /// The settings of a container override those of its pod.
    fn security(&self, own: &Value) -> Security {
        let shared = &self.spec["securityContext"];
        let merged = |field: &str| {
            if own[field].is_null() {
                &shared[field]
            } else {
                &own[field]
            }
        };
        let capabilities = |path| {
            let names = own
                .at(path)
                .items()
                .iter()
                .map(|name| name.text().to_uppercase());
            names
                .map(|name| name.trim_start_matches("CAP_").to_owned())
                .collect()
        };
        Security {
            user: merged("runAsUser").integer(),
            group: merged("runAsGroup").integer(),
            groups: shared["supplementalGroups"]
                .items()
                .iter()
                .filter_map(Json::integer)
                .collect(),
            volume_group: shared["fsGroup"].integer(),
            refuses_root: *merged("runAsNonRoot") == true,
            is_read_only: own["readOnlyRootFilesystem"] == true,
            dropped: capabilities("capabilities.drop"),
            added: capabilities("capabilities.add"),
            ..Security::default()
        }
    }

    fn probe(&self, container: &Value, spec: &Value) -> Result<Option<Probe>> {
        if spec.is_blank() {
            return Ok(None);
        }
        let positive = |field: &str, default| {
            spec[field]
                .integer()
                .filter(|number| *number > 0)
                .unwrap_or(default)
        };
        Ok(Some(Probe {
            handler: self
                .handler(container, spec)?
                .context("it needs exec, httpGet, tcpSocket or grpc")?,
            delay_s: positive("initialDelaySeconds", 0),
            period_s: positive("periodSeconds", 10),
            timeout_s: positive("timeoutSeconds", 1),
            successes: positive("successThreshold", 1),
            failures: positive("failureThreshold", 3),
        }))
    }

    fn handler(&self, container: &Value, spec: &Value) -> Result<Option<Handler>> {
        let mut kinds = spec.fields().filter(|(_, action)| action.is_object());
        let Some((kind, action)) = kinds.next() else {
            return Ok(None);
        };
        ensure!(
            kinds.next().is_none(),
            "a probe or hook can have only one action"
        );
        let header = |header: &Value| {
            (
                header["name"].text().to_owned(),
                header["value"].text().to_owned(),
            )
        };
        let port = || self.target(container, action);
        Ok(Some(match kind.as_str() {
            "exec" => Handler::Exec(action["command"].strings()),
            "tcpSocket" => Handler::Tcp(port()?),
            "grpc" => Handler::Grpc {
                port: port()?,
                service: action["service"].text().to_owned(),
            },
            "sleep" => Handler::Sleep(action["seconds"].integer().unwrap_or(0)),
            _ => Handler::Http {
                port: port()?,
                path: format!("/{}", action["path"].text().trim_start_matches('/')),
                headers: action["httpHeaders"].items().iter().map(header).collect(),
                is_tls: action["scheme"] == "HTTPS",
            },
        }))
    }

    /// The number of an action's port. The container's own names take precedence.
    fn target(&self, container: &Value, action: &Value) -> Result<u16> {
        let Some(name) = action["port"].word() else {
            return Ok(port(action, "port")?.number);
        };
        let containers = [container]
            .into_iter()
            .chain(self.containers().map(|(spec, _)| spec));
        match containers
            .flat_map(|spec| spec["ports"].items())
            .find(|one| one["name"] == name)
        {
            Some(named) => Ok(port(named, "containerPort")?.number),
            None => bail!("no port has the name {name}"),
        }
    }
}

fn pull(spec: &Value) -> Pull {
    let image = spec["image"].text();
    let tag = image
        .rsplit('/')
        .next()
        .and_then(|last| last.split_once(':'));
    match spec["imagePullPolicy"].text() {
        _ if image.starts_with('/') => Pull::default(),
        "Always" => Pull::Always,
        "Never" => Pull::Never,
        "" if tag.is_none_or(|(_, tag)| tag == "latest") => Pull::Newer,
        _ => Pull::Missing,
    }
}

fn add_image(container: &mut Container, image: &str, report: &mut Report) {
    report.require(
        !container.name.is_empty() && !image.is_empty(),
        "a container needs a name, and an image or the absolute path of a program",
    );
    match container.command.first_mut() {
        _ if !image.starts_with('/') => container.image = Some(image.to_owned()),
        None => container.command.push(image.to_owned()),
        Some(program) => {
            if !image.ends_with(program.as_str()) {
                report.warn(format!(
                    "the image {image} runs in place of {program}, the first word of the command"
                ));
            }
            image.clone_into(program);
        }
    }
}

fn add_resources(container: &mut Container, resources: &Value, report: &mut Report) {
    for (name, _) in resources["limits"]
        .fields()
        .chain(resources["requests"].fields())
    {
        match name.as_str() {
            "cpu" | "memory" => {}
            "ephemeral-storage" => report.warn(format!(
                "{name} has no effect in Hopmesh: the offer limits the disk"
            )),
            _ => report.refuse(format!(
                "Hopmesh does not support the resource {name}: use nodeSelector"
            )),
        }
    }
    let mut read = |name: &str| {
        let limit = report
            .take(amount(&resources["limits"][name], name))
            .flatten()
            .unwrap_or(0);
        let request = report
            .take(amount(&resources["requests"][name], name))
            .flatten();
        let fits = limit == 0 || request <= Some(limit);
        report.require(
            fits,
            format_args!("the request for {name} exceeds its limit"),
        );
        (limit, request)
    };
    (container.memory_bytes, container.memory_request_bytes) = read("memory");
    let (limit, request) = read("cpu");
    container.millicpus = saturate(limit);
    container.millicpus_request = request.map(saturate);
}
