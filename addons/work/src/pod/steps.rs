//! The work that the life of a replica asks for. Each step is a task, which may be cancelled at any
//! point.

use std::convert::Infallible;
use std::rc::Rc;

use anyhow::{Context as _, Result, bail};
use sdk::control::error_text;
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard, mpsc};
use tokio::time::{sleep, timeout};
use work_consensus::{Assignment, Guard};
use work_model::{Container, Fact, Key, Resolver, Restart, pod_uid};
use work_placement::{Founder, Step};
use work_runtime::Action;

use super::{Context, Pod};
use crate::agent::Agent;
use crate::images::Digests;
use crate::limits::{DAEMON_TIMEOUT, SUBSCRIBED_AFTER, WITHDRAWAL_GRACE};
use crate::names::selecting;
use crate::program::Program;
use crate::{account, guest, imports, jobs, wires};

/// What a step tells the replica's task.
pub(super) enum Event {
    Succeeded,
    Waiting(String),
    Failed(String),
    Pulled(Digests),
    Admitted(Box<work_model::Pod>),
}

pub(super) struct Steps {
    agent: Rc<Agent>,
    pod: Rc<Pod>,
    /// Absent for an adopted pod, which is never admitted.
    program: Option<Rc<Program>>,
    events: mpsc::UnboundedSender<(Step, Event)>,
    /// `Admit`, `Hold` and `Leave` use it in turn.
    guard: Mutex<Option<Guard>>,
    api: account::ApiServer,
}

impl Steps {
    pub(super) fn new(
        agent: Rc<Agent>,
        pod: Rc<Pod>,
        program: Option<Rc<Program>>,
        events: mpsc::UnboundedSender<(Step, Event)>,
    ) -> Self {
        Self {
            agent,
            pod,
            program,
            events,
            guard: Mutex::default(),
            api: account::ApiServer::default(),
        }
    }

    /// Runs a step, and sends its result. Only `Start` needs `admitted`.
    pub(super) async fn perform(
        self: Rc<Self>,
        step: Step,
        admitted: Option<Box<work_model::Pod>>,
    ) {
        let succeeded = || self.send(step, Event::Succeeded);
        let result = match step {
            Step::Guest => guest::keep(&self.agent, &self.pod, &self.api, succeeded).await,
            Step::Wires => wires::keep(&self.agent, &self.pod, succeeded).await,
            Step::Admit => self.admit().await,
            Step::Start => self.start(admitted).await,
            Step::Hold => self.hold().await,
            Step::Messages => self.run_messages().await,
            Step::Stop => self.stop().await,
            Step::Leave => self.leave().await,
        };
        self.send(
            step,
            result.map_or_else(
                |error| Event::Failed(error_text(&error)),
                |()| Event::Succeeded,
            ),
        );
    }

    fn send(&self, step: Step, event: Event) {
        let _replica_is_gone = self.events.send((step, event));
    }

    async fn admit(&self) -> Result<()> {
        let program = self
            .program
            .as_ref()
            .context("an adopted pod cannot start again")?;
        let waiting = |reason| self.send(Step::Admit, Event::Waiting(reason));
        let vwire = guest::attached(&self.agent, &self.pod.name).await?;
        let resolver = self.resolver(program, &vwire).await;
        let mut pod = self.describe(program, vwire, resolver)?;
        if program.needs_images() {
            waiting("pulling its images".into());
        }
        let digests = self
            .agent
            .provide_images(&self.pod.context.slot, program, &mut pod.containers)
            .await?;
        self.send(Step::Admit, Event::Pulled(digests.clone()));
        self.guard()
            .await?
            .admit(&mut pod, |reason| {
                waiting(format!("waiting for etcd: {reason}"))
            })
            .await;

        self.agent.label_claims(&mut pod.containers)?;
        let workload = &self.pod.context.slot.workload;
        let has_image_volumes = self
            .agent
            .add_image_volumes(workload, program, &mut pod)
            .await?;
        self.pod.has_image_volumes.set(has_image_volumes);
        self.agent.provide_volumes(&self.pod, program).await?;

        pod.context = serde_json::to_string(&Context {
            digests,
            has_image_volumes,
            ..self.pod.context.clone()
        })?;
        self.send(Step::Admit, Event::Admitted(pod.into()));
        Ok(())
    }

    async fn start(&self, admitted: Option<Box<work_model::Pod>>) -> Result<()> {
        self.agent
            .runner
            .act(
                &self.pod.name,
                Action::Start(*admitted.context("it was not admitted")?),
            )
            .await
    }

    async fn hold(&self) -> Result<()> {
        let extend = async |fence_ms| {
            self.agent
                .runner
                .act(&self.pod.name, Action::Extend(fence_ms))
                .await
        };
        bail!(self.guard().await?.hold(extend).await)
    }

    async fn run_messages(&self) -> Result<()> {
        let Self { agent, pod, .. } = self;
        let Some((filter, command)) = &pod.context.messages else {
            return Ok(());
        };
        let slot = &pod.context.slot;
        agent.require_subscriber(&slot.workload, filter)?;
        let attach = async |request| {
            agent.require_subscriber(&slot.workload, filter)?;
            agent.runner.attach(&pod.name, request).await
        };
        let recover = async {
            sleep(SUBSCRIBED_AFTER).await;
            self.send(Step::Messages, Event::Succeeded);
            Ok(())
        };
        let jobs = jobs::run(
            &agent.options,
            &slot.workload,
            slot.ordinal,
            filter,
            command,
            attach,
        );
        tokio::try_join!(jobs, recover).map(drop)
    }

    /// The machine's owner need not wait for a long grace period.
    async fn stop(&self) -> Result<()> {
        let Self { agent, pod, .. } = self;
        let _ends_with_the_guest =
            timeout(DAEMON_TIMEOUT, guest::withdraw(agent, &pod.name, &[])).await;
        let kill = async {
            drop(
                agent
                    .settings
                    .subscribe()
                    .wait_for(|settings| settings.offer.is_none())
                    .await,
            );
            sleep(WITHDRAWAL_GRACE).await;
            agent.runner.act(&pod.name, Action::Kill).await?;
            std::future::pending::<Result<Infallible>>().await
        };
        tokio::select! {
            stopped = agent.runner.act(&pod.name, Action::Stop) => stopped,
            Err(error) = kill => Err(error),
        }
    }

    async fn leave(&self) -> Result<()> {
        if let Some(guard) = self.guard.lock().await.as_mut() {
            guard.release().await;
        }
        self.agent.close_guest(&self.pod.name).await
    }

    async fn guard(&self) -> Result<MappedMutexGuard<'_, Guard>> {
        let Self { agent, pod, .. } = self;
        let domain = guest::attached(agent, &pod.name).await?.domain;
        let name = agent.mirror.borrow().node_name.clone();
        let assignment = Assignment {
            workload: pod.context.slot.workload.clone(),
            ordinal: pod.context.slot.ordinal,
            head: pod.context.head.clone(),
            is_exclusive: pod.context.is_exclusive,
            machine: Founder {
                node: agent.node.id.clone(),
                name,
                disk: agent.settings.borrow().disk,
            },
            domain,
            directory: agent.directory.clone(),
            state: agent.state.subscribe(),
        };
        Ok(MutexGuard::map(self.guard.lock().await, |guard| {
            guard.get_or_insert_with(|| Guard::new(assignment))
        }))
    }

    /// As in Docker, the names of a Compose service lead a replica to itself, so that it can listen
    /// there.
    async fn resolver(&self, program: &Program, vwire: &api::Wire) -> Resolver {
        let mut resolver = program.workload.template.resolver.clone();
        let services = self.agent.services.current().await;
        let own_names = selecting(&self.pod.context, &services)
            .filter(|service| service.options.has_all_ports)
            .map(|service| Key::split(&service.name).0.to_owned());
        let machine_names = std::mem::take(&mut resolver.machine_names);

        let own = vwire.addresses.first().and_then(|text| text.parse().ok());
        let machine = self
            .agent
            .access
            .addresses(&self.agent.node.id)
            .first()
            .copied();
        for (address, names) in [(own, own_names.collect()), (machine, machine_names)] {
            if let Some(address) = address.filter(|_| !names.is_empty()) {
                resolver.hosts.push((address, names));
            }
        }
        resolver
    }

    fn describe(
        &self,
        program: &Program,
        vwire: api::Wire,
        resolver: Resolver,
    ) -> Result<work_model::Pod> {
        let context = &self.pod.context;
        let template = &program.workload.template;
        let mut containers = template.containers.clone();
        for container in &mut containers {
            self.complete(container, program, &vwire)?;
        }
        if context.messages.is_some() {
            containers[0].command = jobs::IDLE.map(Into::into).into();
            containers[0].arguments = vec![];
        }
        let unchecked_port = context
            .port
            .filter(|port| !port.is_udp && context.health.is_none());
        Ok(work_model::Pod {
            name: self.pod.name.clone(),
            containers,
            dns: vwire.dns.iter().flat_map(|text| text.parse()).collect(),
            domain: vwire.domain,
            hostname: context.hostname.clone(),
            subdomain: context.subdomain.clone(),
            namespace: Key::split(&context.slot.workload).1.into(),
            resolver,
            restart: program
                .workload
                .job()
                .map_or(Restart::Always, |job| job.restart),
            stop_grace_s: template.stop_grace_s,
            awaited_port: unchecked_port.map(|port| port.number),
            logins: self.agent.logins(template)?,
            ..work_model::Pod::default()
        })
    }

    /// Adds the variables and files that are known only now.
    fn complete(
        &self,
        container: &mut Container,
        program: &Program,
        vwire: &api::Wire,
    ) -> Result<()> {
        let slot = &self.pod.context.slot;
        imports::resolve(container, |key| self.agent.data(key))?;
        if program.workload.template.has_service_links {
            let links = self.agent.service_variables(Key::split(&slot.workload).1);
            let own = std::mem::replace(&mut container.environment, links);
            container.environment.extend(own);
        }
        let identity = [
            ("HOPMESH_WORKLOAD", slot.workload.clone()),
            ("HOPMESH_ORDINAL", self.fact(Fact::Ordinal, vwire)),
            ("HOPMESH_NODE", self.fact(Fact::NodeName, vwire)),
            ("HOPMESH_ADDRESS", self.fact(Fact::PodAddress, vwire)),
            ("HOPMESH_DOMAIN", vwire.domain.clone()),
        ];
        container
            .environment
            .extend(identity.map(|(name, value)| (name.into(), value)));
        imports::add_facts(container, |fact| self.fact(fact, vwire));
        if let Some(credentials) = &self.pod.context.credentials {
            account::mount(container, credentials);
        }
        imports::expand(container)
    }

    fn fact(&self, fact: Fact, vwire: &api::Wire) -> String {
        let Context {
            slot, started_unix, ..
        } = &self.pod.context;
        let offer = self
            .agent
            .settings
            .borrow()
            .offer
            .clone()
            .unwrap_or_default();
        match fact {
            Fact::PodName => super::name(Key::split(&slot.workload).0, slot.ordinal),
            Fact::PodUid => pod_uid(slot.uid, slot.ordinal, *started_unix),
            Fact::Ordinal => slot.ordinal.to_string(),
            Fact::PodAddress => vwire.addresses.first().cloned().unwrap_or_default(),
            Fact::PodAddresses => vwire.addresses.join(","),
            Fact::NodeName => self.agent.mirror.borrow().node_name.clone(),
            Fact::NodeAddress => {
                let addresses = self.agent.access.addresses(&self.agent.node.id);
                addresses
                    .first()
                    .map(ToString::to_string)
                    .unwrap_or_default()
            }
            Fact::OfferedMemory(unit) => offer.memory_bytes.div_ceil(unit.max(1)).to_string(),
            Fact::OfferedCpu(unit) => offer.millicpus.div_ceil(unit.max(1)).to_string(),
        }
    }
}
