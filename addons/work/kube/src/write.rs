//! Create, replace, patch, scale and delete.
//!
//! `Manifest::kubernetes` holds `object`, as kubectl has sent it, `managers` for server-side apply,
//! and the [`history`].

use anyhow::ensure;
use hyper::header::{CONTENT_TYPE, WARNING};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use work_model::{Cluster, Content, Error, Key, Manifest};

use crate::api::Api;
use crate::defaults::{SERVER_FIELDS, normalise};
use crate::http::{self, Request, Response, Result, Status};
use crate::json::{Json, depth};
use crate::limits::DEPTH_MAX;
use crate::patch::{self, Managers};
use crate::report::{Report, Warnings};
use crate::resource::{DEFAULT_NAMESPACE, Id, Resource};
use crate::view::{self, Entry};
use crate::{admission, content, export, history, read};

impl<C: Cluster> Api<C> {
    pub(crate) async fn create(&self, mut id: Id, request: &Request) -> Result<Response> {
        let _writing = self.writing.lock().await;
        let object = request.json()?;
        id.name = match (
            object.at("metadata.name").text(),
            object.at("metadata.generateName").as_str(),
        ) {
            ("", Some(prefix)) => format!("{prefix}{:05x}", sdk::unix_time().subsec_micros()),
            (name, _) => name.to_owned(),
        };
        let (saved, warnings) = self
            .save(&id, None, object, Managers::new(), request)
            .await?;
        Ok(response(StatusCode::CREATED, &saved, &warnings))
    }

    pub(crate) async fn update(&self, id: &Id, request: &Request) -> Result<Response> {
        let _writing = self.writing.lock().await;
        let current = self.store.get(id);
        let mut managers = self.managers(&id.key()?);
        let (object, current) = if request.header(CONTENT_TYPE) == patch::APPLY {
            let mut object = current
                .as_ref()
                .map(|entry| entry.object.clone())
                .unwrap_or_default();
            let manager = request.parameter("fieldManager");
            let manager = manager.ok_or_else(|| Status::invalid("fieldManager is required"))?;
            let applied = with_encoded_strings(id, request.json()?)?;
            patch::apply(
                &mut object,
                &mut managers,
                manager,
                applied,
                request.flag("force"),
            )?;
            (object, current.ok())
        } else {
            let current = current?;
            (edit(current.object.clone(), request)?, Some(current))
        };
        let (saved, warnings) = self
            .save(id, current.as_deref(), object, managers, request)
            .await?;
        let code = if current.is_none() {
            StatusCode::CREATED
        } else {
            StatusCode::OK
        };
        Ok(response(code, &saved, &warnings))
    }

    pub(crate) async fn scale(&self, id: &Id, request: &Request) -> Result<Response> {
        let _writing = self.writing.lock().await;
        let current = self.store.get(id)?;
        let scale = edit(read::scale(&current.object), request)?;
        if scale["kind"] != "Scale" {
            return Err(Status::invalid("the body must be a Scale"));
        }
        check_preconditions(&current, &scale["metadata"])?;
        let mut object = current.object.clone();
        // Go omits the field if it is 0.
        object.set(
            "spec.replicas",
            scale["spec"].get("replicas").cloned().unwrap_or(0.into()),
        );
        let (saved, _) = self
            .save(
                id,
                Some(&current),
                object,
                self.managers(&id.key()?),
                request,
            )
            .await?;
        Ok(http::json(&read::scale(&saved)))
    }

    pub(crate) async fn delete(&self, id: &Id, request: &Request) -> Result<Response> {
        let writing = self.writing.lock().await;
        let entry = self.store.get(id)?;
        let key = id.key()?;
        let options = request.json()?;
        check_preconditions(&entry, &options["preconditions"])?;
        let is_namespace = id.resource == Resource::Namespace;
        if id.resource == Resource::Node {
            return Err(Status::unsupported(
                "use `hopmesh work drain` to empty a machine",
            ));
        } else if is_namespace && id.name == DEFAULT_NAMESPACE {
            return Err(Status::forbidden(format!("{id} cannot be deleted")));
        } else if options["propagationPolicy"] == "Orphan" || options["orphanDependents"] == true {
            return Err(Status::invalid(
                "pods cannot outlive their workload: omit --cascade",
            ));
        } else if request.flag("dryRun") || !options["dryRun"].is_blank() {
            return Ok(http::json(&entry.object));
        }
        if entry.source.is_some() && id.resource == Resource::Pod {
            drop(writing);
            self.restart(&entry).await?;
        } else {
            require_own(&entry)?;
            let is_member = |member: &Entry| {
                let owners = member.object.at("metadata.ownerReferences").items();
                let is_owned =
                    !entry.is_implied() && owners.iter().any(|owner| owner["uid"] == *entry.uid());
                member.source.is_none()
                    && (is_owned || is_namespace && member.id.namespace == id.name)
            };
            let (_, members) = self.store.list(is_member);
            let keys = members
                .iter()
                .filter_map(|member| member.id.key().ok())
                .chain([key]);
            for key in keys.filter(|key| self.manifest(key).is_some()) {
                self.cluster.put(&key, None).await?;
            }
        }
        Ok(http::json(&entry.object))
    }

    /// Restarts a pod and waits for its replacement. kubectl would wait for ever if the replacement
    /// appeared between two of its requests.
    async fn restart(&self, pod: &Entry) -> Result<()> {
        let mut state = self.cluster.state();
        self.cluster.restart(pod.placed()?).await?;
        while self
            .store
            .get(&pod.id)
            .is_ok_and(|current| current.uid() == pod.uid())
        {
            state
                .changed()
                .await
                .map_err(|_| Status::unavailable("the agent is stopping"))?;
        }
        Ok(())
    }

    /// Validates an object, and stores it unless nothing changes or the request is a dry run.
    async fn save(
        &self,
        id: &Id,
        current: Option<&Entry>,
        object: Value,
        managers: Managers,
        request: &Request,
    ) -> Result<(Value, Warnings)> {
        check_identity(id, &object)?;
        match current {
            Some(current) => {
                check_preconditions(current, &object["metadata"])?;
                require_own(current)?;
            }
            None => self.check_creation(id)?,
        }
        let key = id.key()?;
        let mut report = Report::default();
        let (mut object, content) = self.admit(id, &key, current, object, &mut report);
        match self.cluster.check(&key, Some(&content)).await {
            Err(Error::Invalid(problems)) => {
                problems.lines().for_each(|problem| report.refuse(problem))
            }
            checked => checked?,
        }
        report.require(
            depth(&object).max(depth(&json!(managers))) < DEPTH_MAX,
            "the object is nested too deeply",
        );
        let warnings = report.finish()?;
        // The manifest's content already holds these values.
        ["data", "binaryData", "stringData"]
            .into_iter()
            .for_each(|field| object.set(field, ()));
        let kubernetes = Some(json!({"object": object, "managers": managers}).compact());
        let previous = self.manifest(&key);
        let manifest = history::with_history(
            &key,
            previous.as_ref(),
            Manifest {
                content,
                kubernetes,
                reach: previous.as_ref().and_then(|old| old.reach.clone()),
                origin: previous.as_ref().and_then(|old| old.origin().cloned()),
            },
        );
        if request.flag("dryRun") {
            return Ok((preview(&key, &manifest, current), warnings));
        } else if previous.as_ref() != Some(&manifest) {
            self.cluster.put(&key, Some(manifest)).await?;
        }
        if id.resource == Resource::ServiceAccount {
            let heirs = admission::heirs(&key, &self.cluster.state().borrow());
            for (key, manifest) in heirs {
                self.cluster.put(&key, Some(manifest)).await?;
            }
        }
        Ok((self.store.get(id)?.object.clone(), warnings))
    }

    /// Returns the object as it is stored, and its content.
    fn admit(
        &self,
        id: &Id,
        key: &Key,
        current: Option<&Entry>,
        mut sent: Value,
        report: &mut Report,
    ) -> (Value, Content) {
        let state = self.cluster.state();
        let state = state.borrow();
        let shown = current.map_or(&Value::Null, |current| &current.object);
        if let Some(current) = current {
            admission::remove_derived(key, current, &mut sent, &state, report);
        }
        admission::remove_assigned(key, &mut sent);
        let mut object = normalise(id, sent);
        if id.resource == Resource::Service {
            report.take(admission::allocate_node_ports(
                key,
                &mut object,
                shown,
                &state,
            ));
        }
        let mut content = content::convert(id, &object, report);
        let previous = state.objects.get(key).map(|previous| &previous.manifest);
        if let Some(previous) = previous {
            content = admission::keep_hidden(key, previous, &object, content, report);
        }
        content::name_sites(id, &mut content, &state.domain, report);
        admission::inherit_from_account(id, &object, &mut content, &state);
        admission::check_anti_affinity(id, &object, &content, &state, report);
        if let Some(previous) = previous {
            admission::check_immutable(id, previous, shown, &content, report);
        }
        (object, content)
    }

    fn check_creation(&self, id: &Id) -> Result<()> {
        id.check_name()?;
        if id.resource == Resource::Node {
            return Err(Status::unsupported(
                "run `hopmesh work offer` on a machine to add it",
            ));
        } else if id.resource.is_namespaced() {
            self.store
                .get(&Id::new(Resource::Namespace, "", &id.namespace))?;
        }
        // All kinds of workloads share one set of names.
        let key = id.key()?;
        let stored = self
            .manifest(&key)
            .map(|manifest| export::object(&key, &manifest).0);
        match stored.or(self.store.get(id).ok().map(|_| id.clone())) {
            Some(other) => Err(Status::new(
                StatusCode::CONFLICT,
                "AlreadyExists",
                format!("{other} already exists"),
            )),
            None => Ok(()),
        }
    }

    fn manifest(&self, key: &Key) -> Option<Manifest> {
        self.cluster
            .state()
            .borrow()
            .objects
            .get(key)
            .map(|object| object.manifest.clone())
    }

    fn managers(&self, key: &Key) -> Managers {
        self.manifest(key)
            .and_then(|manifest| manifest.kubernetes?["managers"].as_object().cloned())
            .unwrap_or_default()
    }
}

fn response(code: StatusCode, object: &Value, warnings: &Warnings) -> Response {
    let mut response = http::json(object);
    *response.status_mut() = code;
    for warning in warnings
        .iter()
        .filter_map(|text| format!("299 - {text:?}").parse().ok())
    {
        response.headers_mut().append(WARNING, warning);
    }
    response
}

fn edit(object: Value, request: &Request) -> Result<Value> {
    let body = request.json()?;
    if request.head.method == Method::PUT {
        Ok(body)
    } else {
        Ok(patch::patch(object, &body, request.header(CONTENT_TYPE))?)
    }
}

/// Moves `stringData` to `data`, so that a key is removed from a secret when its manager drops it.
fn with_encoded_strings(id: &Id, mut applied: Value) -> anyhow::Result<Value> {
    check_identity(id, &applied)?;
    if id.resource == Resource::Secret
        && let Content::Data(values) = content::parse(id, &normalise(id, applied.clone()))?
    {
        applied.set("stringData", ());
        applied.set("data", json!(values));
    }
    Ok(applied)
}

fn check_identity(id: &Id, object: &Value) -> anyhow::Result<()> {
    let agrees = |path, expected: &str| {
        object.at(path).is_blank() || expected.is_empty() || object.at(path) == expected
    };
    let is_named = agrees("metadata.name", &id.name) && agrees("metadata.namespace", &id.namespace);
    let is_same = object.is_object() && agrees("kind", &id.resource.kind()) && is_named;
    ensure!(
        is_same,
        "the body must have the kind, name and namespace of {id}"
    );
    Ok(())
}

fn check_preconditions(current: &Entry, expected: &Value) -> Result<()> {
    let holds = |field: &str| {
        expected[field].is_blank() || expected[field] == current.object["metadata"][field]
    };
    if holds("uid") && holds("resourceVersion") {
        return Ok(());
    }
    let id = &current.id;
    Err(Status::conflict(format!(
        "{id} has been modified: apply your changes to the latest version"
    )))
}

fn require_own(Entry { id, source, .. }: &Entry) -> Result<()> {
    let refusal =
        |source| Status::unsupported(format!("{id} belongs to {source}: change that instead"));
    source.as_ref().map(refusal).map_or(Ok(()), Err)
}

/// The result of a dry run. It keeps the server's fields, so that `kubectl diff` shows only the
/// change.
fn preview(key: &Key, manifest: &Manifest, current: Option<&Entry>) -> Value {
    let (_, mut object) = export::object(key, manifest);
    let shown = current.map_or(&Value::Null, |current| &current.object);
    SERVER_FIELDS
        .into_iter()
        .for_each(|path| object.set(path, shown.at(path).clone()));
    if object.at("spec.nodeName").is_blank() {
        object.set("spec.nodeName", shown.at("spec.nodeName").clone());
    }
    if let Some(revision) = shown.at("metadata.annotations").get(view::REVISION) {
        json_patch::merge(
            &mut object,
            &json!({"metadata": {"annotations": {view::REVISION: revision}}}),
        );
    }
    view::add_addresses(&mut object, key, &manifest.content);
    object
}
