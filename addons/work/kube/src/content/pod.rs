//! Converts the template of a pod, and its rules for placement.

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use work_model::{Key, Labels, Resolver, Role, Template};

use super::port;
use crate::json::Json;
use crate::limits::STOP_GRACE_DEFAULT_S;
use crate::report::Report;
use crate::resource::{Id, Resource};
use crate::selector::Selector;

pub(crate) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
pub(crate) const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
pub(crate) const POD_INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";
/// The annotation that asks for wires.
const WIRES: &str = "networkservicemesh.io";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// The parts of a pod that its containers refer to.
pub(super) struct Pod<'a> {
    /// The workload.
    pub(super) id: &'a Id,
    pub(super) metadata: &'a Value,
    pub(super) spec: &'a Value,
    /// The claim templates of a StatefulSet.
    pub(super) claims: &'a [Value],
}

impl<'a> Pod<'a> {
    pub(super) fn new(id: &'a Id, object: &'a Value) -> Self {
        let part = |name| object.at(&id.resource.in_template(name));
        let claims = object.at("spec.volumeClaimTemplates").items();
        Self {
            id,
            metadata: part("metadata"),
            spec: part("spec"),
            claims,
        }
    }

    pub(super) fn template(&self, report: &mut Report) -> Template {
        let is_bare = self.id.resource == Resource::Pod;
        let mut annotations = self.metadata["annotations"].labels();
        // Annotating a bare pod must not restart it.
        annotations.retain(|key, _| !is_bare || key == WIRES);
        let hostname = self.spec["hostname"]
            .word()
            .or(is_bare.then_some(&self.id.name));
        let grace_s = self.spec["terminationGracePeriodSeconds"].integer();
        let mut template = Template {
            health: "none".into(),
            labels: self.metadata["labels"].labels(),
            annotations,
            hostname: hostname.map(str::to_owned),
            subdomain: self.spec["subdomain"].word().map(str::to_owned),
            resolver: self.resolver(report),
            pull_secrets: report
                .take(pull_secrets(self.id, self.spec))
                .unwrap_or_default(),
            account: report
                .take(
                    self.id
                        .sibling(Resource::ServiceAccount, account(self.spec)),
                )
                .map(|key| key.name),
            has_token: has_token(self.spec, &Value::Null),
            stop_grace_s: Some(grace_s.unwrap_or(STOP_GRACE_DEFAULT_S)),
            has_service_links: self.spec["enableServiceLinks"] != false,
            ..Template::default()
        };
        report.require(
            !self.spec["containers"].items().is_empty(),
            "a pod needs a container",
        );
        for (spec, role) in self.containers() {
            template.containers.push(self.container(spec, role, report));
            for declared in spec["ports"].items().iter().filter(|_| role != Role::Init) {
                let Some(port) = report.take(port(declared, "containerPort")) else {
                    continue;
                };
                if !template.ports.contains(&port) {
                    template.ports.push(port);
                }
                if let Some(name) = declared["name"].word() {
                    template
                        .port_names
                        .entry(name.to_owned())
                        .or_insert(port.number);
                }
            }
        }
        template
    }

    /// The main containers, and then the others.
    pub(super) fn containers(&self) -> impl Iterator<Item = (&'a Value, Role)> {
        let role = |spec: &Value| {
            if spec["restartPolicy"] == "Always" {
                Role::Sidecar
            } else {
                Role::Init
            }
        };
        let main = self.spec["containers"]
            .items()
            .iter()
            .map(|spec| (spec, Role::Main));
        main.chain(
            self.spec["initContainers"]
                .items()
                .iter()
                .map(move |spec| (spec, role(spec))),
        )
    }

    fn resolver(&self, report: &mut Report) -> Resolver {
        let option = |option: &Value| match option["value"].word() {
            Some(value) => format!("{}:{value}", option["name"].text()),
            None => option["name"].text().to_owned(),
        };
        let host = |alias: &Value| {
            let address = alias["ip"]
                .text()
                .parse()
                .context("each of hostAliases needs an IP address");
            Some((report.take(address)?, alias["hostnames"].strings()))
        };
        Resolver {
            searches: self.spec.at("dnsConfig.searches").strings(),
            options: self
                .spec
                .at("dnsConfig.options")
                .items()
                .iter()
                .map(option)
                .collect(),
            hosts: self.spec["hostAliases"]
                .items()
                .iter()
                .filter_map(host)
                .collect(),
            machine_names: Vec::new(),
        }
    }

    /// The labels that a machine needs, from `nodeSelector`, `nodeName` and the required node
    /// affinity.
    pub(super) fn node_selector(&self, report: &mut Report) -> Labels {
        let name = self.spec["nodeName"]
            .word()
            .map(|name| (HOSTNAME_LABEL.to_owned(), name.to_owned()));
        let affinity = report.take(self.node_affinity()).unwrap_or_default();
        let mut labels = Labels::new();
        for (key, value) in self.spec["nodeSelector"]
            .labels()
            .into_iter()
            .chain(name)
            .chain(affinity)
        {
            let key = match key.trim_start_matches("beta.") {
                "kubernetes.io/os" if value == "linux" => continue,
                HOSTNAME_LABEL => "node",
                _ => &key,
            };
            let is_consistent = labels
                .insert(key.to_owned(), value.clone())
                .is_none_or(|old| old == value);
            report.require(
                is_consistent,
                format_args!("no machine has two values for the label {key}"),
            );
        }
        labels
    }

    fn node_affinity(&self) -> Result<Vec<(String, String)>> {
        let terms = self.spec.at("affinity.nodeAffinity")[REQUIRED]["nodeSelectorTerms"].items();
        ensure!(
            terms.len() <= 1,
            "a required nodeAffinity can have only one term: label the machines instead"
        );
        let label = |expression: &Value| match expression["values"].items() {
            [value] if expression["operator"] == "In" => {
                Ok((expression["key"].text().to_owned(), value.text().to_owned()))
            }
            _ => bail!(
                "a required nodeAffinity supports only In with one value: label the machines \
                 instead"
            ),
        };
        terms
            .iter()
            .flat_map(|term| term["matchExpressions"].items())
            .map(label)
            .collect()
    }

    pub(super) fn is_one_per_machine(&self, report: &mut Report) -> bool {
        let terms = self.spec.at("affinity.podAntiAffinity")[REQUIRED].items();
        for term in terms {
            let is_own = Selector::from_object(&term["labelSelector"])
                .selects(&self.metadata["labels"])
                && term["namespaces"]
                    .items()
                    .iter()
                    .all(|name| *name == self.id.namespace);
            report.require(
                is_own,
                "a required podAntiAffinity can select only the workload's own pods: use \
                 nodeSelector",
            );
        }
        !terms.is_empty()
    }
}

/// The name of a pod's service account.
pub(crate) fn account(spec: &Value) -> &str {
    spec["serviceAccountName"]
        .word()
        .or(spec["serviceAccount"].word())
        .unwrap_or("default")
}

/// Whether a pod gets a token. The choice in its specification overrides that of its service
/// account.
pub(crate) fn has_token(spec: &Value, account: &Value) -> bool {
    [spec, account]
        .into_iter()
        .find_map(|holder| holder["automountServiceAccountToken"].as_bool())
        .unwrap_or(true)
}

/// Whether a pod's required anti-affinity selects these labels.
pub(crate) fn avoids(spec: &Value, labels: &Labels) -> bool {
    let mut terms = spec.at("affinity.podAntiAffinity")[REQUIRED].items().iter();
    terms.any(|term| Selector::from_object(&term["labelSelector"]).selects(&json!(labels)))
}

/// The `imagePullSecrets` of a pod's specification, or of a service account.
pub(crate) fn pull_secrets(id: &Id, holder: &Value) -> Result<Vec<Key>> {
    let names = holder["imagePullSecrets"]
        .items()
        .iter()
        .filter_map(|secret| secret["name"].word());
    names
        .map(|name| id.sibling(Resource::Secret, name))
        .collect()
}
