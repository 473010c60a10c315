//! Calls of the control API, up to the point at which they would reach the node.

use std::sync::LazyLock;

use crate::corpus::Seed;

/// The paths of all methods, sorted.
static METHODS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let generated = include_str!("../../../../programs/api/src/generated/hopmesh.v1.rs");
    let texts = generated.split('"');
    let mut paths: Vec<&str> = texts.filter(|it| it.starts_with("/hopmesh.v1.")).collect();
    paths.sort_unstable();
    paths.dedup();
    paths
});

/// The bytes are the kind of caller, the number of a method, a line with a root key, and a message.
pub(crate) fn call(bytes: &[u8]) -> bool {
    let [caller, method, rest @ ..] = bytes else {
        return false;
    };
    let Some(end) = rest.iter().position(|byte| *byte == b'\n') else {
        return false;
    };

    let path = METHODS[usize::from(*method) % METHODS.len()];
    let call = daemon::fuzz::call(*caller, path, &rest[..end], &rest[end + 1..]);
    thread_local! {
        static RUNTIME: tokio::runtime::Runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("the process has a free descriptor");
    }
    RUNTIME.with(|runtime| runtime.block_on(call))
}

pub(crate) fn seeds() -> Vec<Seed> {
    // The first method is one of `Certificates`, whose first field can be a flag or a text.
    vec![
        ("api", "owner", b"\0\0\n\x08\x01".to_vec()),
        ("api", "refused-stranger", b"\x02\0\n\x08\x01".to_vec()),
        (
            "api",
            "refused-root-key",
            b"\0\0hm1root\n\x0a\x03web".to_vec(),
        ),
    ]
}
