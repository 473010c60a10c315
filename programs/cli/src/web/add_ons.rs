//! The lists of add-ons. The node does not know them, so the console runs their commands, as a user
//! would.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Selection;
use crate::add_ons::AddOns;
use crate::external;

/// The fields of a share that the page gets. Its links are secret, and stay out of the browser.
const SHARE_FIELDS: [&str; 6] = ["id", "name", "protocol", "state", "expires_unix", "visits"];

/// The list of one add-on.
#[derive(Debug, Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum List {
    Shares,
    Topics,
    Wires,
    Workloads,
}

/// The lists whose programs are installed, and the problems of their services.
pub(super) async fn overview(selection: &Selection) -> Value {
    let folders = external::folders();
    let mut lists = vec![List::Shares, List::Topics, List::Wires, List::Workloads];
    lists.retain(|list| external::find(list.command(), &folders).is_some());
    let services = AddOns::gather(&selection.network, selection.state_dir.as_deref())
        .await
        .summaries();
    let problems = services.iter().flat_map(|service| {
        service.problems.iter().map(
            |problem| json!({ "add_on": service.name, "code": problem.code, "text": problem.text }),
        )
    });
    json!({ "lists": lists, "problems": Vec::from_iter(problems) })
}

impl List {
    /// The output of `hopmesh COMMAND list --json`. The error is a message for the user.
    pub(super) async fn read(
        self,
        Selection {
            network, state_dir, ..
        }: Selection,
    ) -> Result<Value, String> {
        let ask = move || external::ask(self.command(), &["list"], &network, state_dir.as_deref());
        let text = tokio::task::spawn_blocking(ask)
            .await
            .map_err(|error| error.to_string())??;
        let mut list: Value = serde_json::from_str(&text).map_err(|error| {
            format!("cannot read the add-on's list ({error}): upgrade the add-on")
        })?;
        let shares = list
            .get_mut("shares")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten();
        for share in shares.filter_map(Value::as_object_mut) {
            share.retain(|field, _| SHARE_FIELDS.contains(&field.as_str()));
        }
        Ok(list)
    }

    fn command(self) -> &'static str {
        match self {
            Self::Shares => "share",
            Self::Topics => "topic",
            Self::Wires => "wire",
            Self::Workloads => "work",
        }
    }
}
