//! The system bus: calls with a timeout, and errors that name the service and the method.

use std::collections::HashMap;

use anyhow::{Result, anyhow};
use serde::Serialize;
use tokio::time::timeout;
use zbus::connection::Builder;
use zbus::fdo::Error::{AccessDenied, InteractiveAuthorizationRequired};
use zbus::wire::OwnedVariant;
use zbus::{Connection, DynamicType, Message};

use super::limits::BUS_WAIT;
use super::system::System;

/// The properties of an object, by name.
pub(super) type Properties = HashMap<String, OwnedVariant>;

/// The target of a call: an interface of an object that a service provides.
#[derive(Debug, Clone, Copy)]
pub(super) struct Object {
    pub(super) service: &'static str,
    pub(super) path: &'static str,
    pub(super) interface: &'static str,
    /// The systemd unit whose log has details of an error.
    pub(super) unit: &'static str,
}

/// A service has rejected a call or has not responded.
#[derive(Debug, thiserror::Error)]
#[error("{method} of {} failed: {error}; {}", object.service, remedy(object, error))]
pub(super) struct CallError {
    object: &'static Object,
    method: &'static str,
    pub(super) error: zbus::Error,
}

fn remedy(object: &Object, error: &zbus::Error) -> String {
    let is_denied = matches!(error, zbus::Error::FDO(it) if matches!(**it, AccessDenied(_) | InteractiveAuthorizationRequired(_)));
    if is_denied {
        return "polkit must permit this: install polkitd and run `hopmesh install`, or run the \
            node as root"
            .to_owned();
    }
    format!("see `journalctl --unit {}`", object.unit)
}

/// A short-lived connection to the host's system bus.
pub(super) struct Bus(Connection);

impl Bus {
    pub(super) async fn connect(host: &System) -> Result<Self> {
        let builder = Builder::address(host.bus.as_str()).method_timeout(BUS_WAIT);
        let no_bus = |error: zbus::Error| {
            anyhow!(
                "the system bus ({}) does not answer: {error}; start dbus",
                host.bus
            )
        };
        match timeout(BUS_WAIT, builder.build()).await {
            Ok(connection) => connection.map(Self).map_err(no_bus),
            Err(elapsed) => Err(no_bus(zbus::Error::Failure(elapsed.to_string()))),
        }
    }

    pub(super) async fn call(
        &self,
        object: &'static Object,
        method: &'static str,
        body: &(impl Serialize + DynamicType),
    ) -> Result<Message, CallError> {
        let answer = self
            .0
            .call_method(
                Some(object.service),
                object.path,
                Some(object.interface),
                method,
                body,
            )
            .await;
        answer.map_err(|error| CallError {
            object,
            method,
            error,
        })
    }

    /// All properties of an interface of the object at `path`.
    pub(super) async fn properties(
        &self,
        service: &str,
        path: &str,
        interface: &str,
    ) -> Result<Properties> {
        let properties = Some("org.freedesktop.DBus.Properties");
        let answer = self
            .0
            .call_method(Some(service), path, properties, "GetAll", &(interface,))
            .await?;
        Ok(answer.body().deserialize()?)
    }

    /// Whether `service` is on the bus. The call does not start it.
    pub(super) async fn has_owner(&self, service: &'static str) -> bool {
        const BUS: Object = Object {
            service: "org.freedesktop.DBus",
            path: "/org/freedesktop/DBus",
            interface: "org.freedesktop.DBus",
            unit: "dbus",
        };
        let answer = self.call(&BUS, "NameHasOwner", &(service,)).await;
        answer.is_ok_and(|answer| answer.body().deserialize().unwrap_or(false))
    }
}
