//! Evaluates the Rego documents of the access policy, in a child process that has limits on time
//! and memory.
//!
//! The child is this program again (`hopmeshd eval-rego`). It reads one `Batch` as JSON, and writes
//! one line for each input. A document **must never** stop the node: if the child dies, the input
//! that it was working on is denied.

#[cfg(feature = "rego")]
mod engine;

use std::process::Stdio;
use std::time::Duration;

use node::RegoRequest;
use policy::{Grant, Machine, Ports, RegoResult, RegoResults, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use wire::policy::PolicyFiles;

/// Whether this build can evaluate Rego.
pub(crate) const IS_SUPPORTED: bool = cfg!(feature = "rego");
/// The error of builds that cannot.
pub(crate) const UNSUPPORTED: &str =
    "this build of Hopmesh cannot evaluate Rego: install the current package hopmesh";

/// Processor time for one input, in seconds. Unlike elapsed time, it does not depend on the
/// machine's load.
const CPU_S_MAX: u64 = 1;
/// Memory of the child in MiB. Ordinary documents need less than 10.
const MEMORY_MIB_MAX: u64 = 128;
/// Maximum lifetime of a child, for many inputs that each stay just below [`CPU_S_MAX`].
const BATCH_TIME_MAX: Duration = Duration::from_secs(20);
/// After this many children have died, the remaining inputs of a request are denied without trying.
const ATTEMPTS_MAX: usize = 3;

/// The input of the child.
#[derive(Serialize, Deserialize)]
struct Batch {
    documents: PolicyFiles,
    inputs: Vec<Value>,
}

/// One line of the child's output: the value of `data.hopmesh.allow` or `data.hopmesh.grants`, or
/// an error.
type Line = Result<Value, String>;

/// Evaluates the documents for each pair of the request.
pub(crate) async fn evaluate(request: &RegoRequest) -> RegoResults {
    // A machine paired with itself asks for its grants instead of its ports.
    let input = |(from, to): &(Machine, Machine)| {
        if from == to {
            json!({ "from": describe(from) })
        } else {
            json!({ "from": describe(from), "to": describe(to) })
        }
    };
    let inputs: Vec<_> = request.pairs.iter().map(input).collect();
    let lines = run(&request.documents, &inputs).await;

    // The child does not report which document has decided, so name all with the entry package.
    let is_entry = |text: &str| {
        text.lines()
            .any(|line| line.split_whitespace().take(2).eq(["package", "hopmesh"]))
    };
    let entries = request
        .documents
        .iter()
        .filter(|(_, text)| is_entry(text))
        .map(|(name, _)| name.clone());
    let document = entries
        .reduce(|all, name| format!("{all} or {name}"))
        .unwrap_or_else(|| "Rego".to_owned());

    let result = |(pair, line): (&(Machine, Machine), Line)| {
        let (ports, grants) = match line {
            Ok(value) if pair.0 == pair.1 => match grants(&value) {
                Ok(grants) => (Ok(Ports::default()), grants),
                Err(error) => (Err(error), vec![]),
            },
            line => (line.and_then(|value| ports(&value)), vec![]),
        };
        (
            pair.clone(),
            RegoResult {
                document: document.clone(),
                ports,
                grants,
            },
        )
    };
    request.pairs.iter().zip(lines).map(result).collect()
}

/// Checks the syntax of documents.
pub(crate) async fn check(documents: &PolicyFiles) -> Result<(), String> {
    run(documents, &[Value::Null])
        .await
        .into_iter()
        .try_for_each(|line| line.map(drop))
}

/// The line of a mistake in this document. regorus reports it only as `DOCUMENT:LINE:COLUMN`.
pub(crate) fn line_of(error: &str, document: &str) -> Option<usize> {
    error.split_whitespace().find_map(|word| {
        let position = word.strip_prefix(document)?.strip_prefix(':')?;
        position.split(':').next()?.parse().ok()
    })
}

/// The main function of the child.
pub(crate) fn serve() -> anyhow::Result<()> {
    #[cfg(feature = "rego")]
    return engine::serve();
    #[cfg(not(feature = "rego"))]
    anyhow::bail!(UNSUPPORTED)
}

fn describe(machine: &Machine) -> Value {
    let groups = machine.owner.iter().flat_map(|owner| &owner.groups);
    let mut description = json!({
        "node": machine.node.to_string(),
        "name": machine.label(),
        "is_guest": machine.host.is_some(),
        "tags": machine.tags.iter().map(wire::Name::as_str).collect::<Vec<_>>(),
        "groups": groups.map(wire::Name::as_str).collect::<Vec<_>>(),
    });
    // Without a user the key is absent, so that `input.from.user == input.to.user` is false.
    if let Some(owner) = &machine.owner {
        description["user"] = owner.user.as_str().into();
    }
    description
}

/// Returns one line for each input.
async fn run(documents: &PolicyFiles, inputs: &[Value]) -> Vec<Line> {
    if !IS_SUPPORTED {
        return vec![Err(UNSUPPORTED.to_owned()); inputs.len()];
    }

    let mut error = format!(
        "it needed more than {CPU_S_MAX} s of processor time or {MEMORY_MIB_MAX} MiB of memory"
    );
    let mut lines = vec![];
    for _ in 0..ATTEMPTS_MAX {
        let Some(rest @ [_, ..]) = inputs.get(lines.len()..) else {
            break;
        };
        match run_child(&Batch {
            documents: documents.clone(),
            inputs: rest.to_vec(),
        })
        .await
        {
            // The error stands for the input at which the child has died, if there is one.
            Ok(more) => lines.extend(more.into_iter().chain([Err(error.clone())])),
            Err(failure) => {
                error = format!("its evaluation did not finish: {failure}");
                break;
            }
        }
    }

    lines.resize(inputs.len(), Err(error));
    lines
}

async fn run_child(batch: &Batch) -> std::io::Result<Vec<Line>> {
    let mut command = platform::process::this_program();
    command.arg("eval-rego").env_clear().kill_on_drop(true);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let exchange = async {
        let mut input = child.stdin.take().expect("stdin was configured as a pipe");
        input.write_all(&serde_json::to_vec(batch)?).await?;
        drop(input);
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(BATCH_TIME_MAX, exchange).await??;
    Ok(serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter()
        .map_while(Result::ok)
        .collect())
}

/// Interprets the value of `allow`: a boolean, or a list of `"tcp/443"` or
/// `{"proto": "tcp", "ports": [443, 443]}`.
fn ports(value: &Value) -> Result<Ports, String> {
    #[derive(Deserialize)]
    #[serde(untagged, deny_unknown_fields)]
    enum Row {
        Text(String),
        Range { proto: String, ports: [u16; 2] },
    }
    let of_row = |row| match row {
        Row::Text(text) => text.parse(),
        Row::Range {
            proto,
            ports: [first, last],
        } => format!("{proto}/{first}-{last}").parse(),
    };
    match (value.as_bool(), Vec::<Row>::deserialize(value)) {
        (Some(true), _) => Ok(Ports::all()),
        (Some(false), _) => Ok(Ports::default()),
        (None, Ok(rows)) => rows.into_iter().map(of_row).collect(),
        (None, Err(_)) => {
            Err(r#"`allow` must be true, false, or a list such as ["tcp/443"]"#.to_owned())
        }
    }
}

/// Interprets the value of `grants`: `false`, or a list of `"topic:a/#"` or
/// `{"to": "topic:a/#", "uid": 1000}`.
fn grants(value: &Value) -> Result<Vec<Grant>, String> {
    #[derive(Deserialize)]
    #[serde(untagged, deny_unknown_fields)]
    enum Row {
        Text(String),
        ForUser { to: String, uid: u32 },
    }
    const MALFORMED: &str = r#"`grants` must be a list such as ["topic:garden/#"]"#;
    let mut grants = vec![];
    if value.as_bool() == Some(false) {
        return Ok(grants);
    }
    for row in Vec::<Row>::deserialize(value).map_err(|_| MALFORMED)? {
        let (to, uid) = match row {
            Row::Text(to) => (to, None),
            Row::ForUser { to, uid } => (to, Some(uid)),
        };
        grants.extend(to.parse::<Resource>()?.grants(uid));
    }
    Ok(grants)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mistake_in_the_same_document_has_a_line() {
        let error = "teams.rego:3:1: error: expecting expression";
        assert_eq!(line_of(error, "teams.rego"), Some(3));
        assert_eq!(line_of(error, "ms.rego"), None);
    }

    #[test]
    fn only_booleans_and_rows_allow_anything() {
        let text = |value: Value| ports(&value).map(|ports| ports.to_string());
        assert_eq!(text(json!(true)).unwrap(), "everything");
        assert_eq!(text(json!(false)).unwrap(), "");
        assert_eq!(
            text(json!(["udp/53", { "proto": "tcp", "ports": [80, 90] }])).unwrap(),
            "tcp/80-90 udp/53"
        );
        for wrong in [
            json!(1),
            json!("tcp/80"),
            json!([{ "proto": "tcp" }]),
            json!(["tcp/0"]),
            json!({}),
        ] {
            assert!(text(wrong.clone()).is_err(), "{wrong}");
        }
    }
}
