//! Checks the dependencies between our crates against a table, which matches the picture in
//! ARCHITECTURE.md. It also lists the side of the sans-IO line for each crate.

use crate::assert_none;
use crate::graph::Graph;

/// The side of the sans-IO line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// The crate accesses the operating system.
    Above,
    /// The crate performs no I/O: bytes, time and a seed go in; bytes and deadlines come out.
    Below,
}

/// One of our crates.
#[derive(Debug)]
pub(crate) struct Crate {
    pub(crate) name: &'static str,
    pub(crate) folder: &'static str,
    pub(crate) side: Side,
    /// Our crates that it may depend on.
    pub(crate) may: &'static [&'static str],
}

const fn below(name: &'static str, folder: &'static str, may: &'static [&'static str]) -> Crate {
    Crate {
        name,
        folder,
        side: Side::Below,
        may,
    }
}

const fn above(name: &'static str, folder: &'static str, may: &'static [&'static str]) -> Crate {
    Crate {
        name,
        folder,
        side: Side::Above,
        may,
    }
}

/// All crates of the workspace. Add new crates here first.
pub(crate) const CRATES: &[Crate] = &[
    below("hopmesh-wire", "protocol/wire", &[]),
    below("hopmesh-problem", "protocol/problem", &["hopmesh-wire"]),
    below("hopmesh-dht", "protocol/dht", &["hopmesh-wire"]),
    below("hopmesh-nat", "nat", &["hopmesh-wire"]),
    below("hopmesh-routing", "routing", &["hopmesh-wire"]),
    below("hopmesh-registry", "protocol/registry", &["hopmesh-wire"]),
    below("hopmesh-ledger", "protocol/ledger", &["hopmesh-wire"]),
    below(
        "hopmesh-migrate",
        "protocol/migrate",
        &["hopmesh-ledger", "hopmesh-wire"],
    ),
    below(
        "hopmesh-policy",
        "protocol/policy",
        &["hopmesh-problem", "hopmesh-routing", "hopmesh-wire"],
    ),
    below("hopmesh-shaper", "protocol/shaper", &["hopmesh-wire"]),
    below(
        "hopmesh-component",
        "protocol/component",
        &[
            "hopmesh-ledger",
            "hopmesh-nat",
            "hopmesh-policy",
            "hopmesh-routing",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-keys",
        "overlay/keys",
        &["hopmesh-component", "hopmesh-wire"],
    ),
    below(
        "hopmesh-fastpath",
        "overlay/fastpath",
        &[
            "hopmesh-keys",
            "hopmesh-nat",
            "hopmesh-policy",
            "hopmesh-routing",
            "hopmesh-shaper",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-call",
        "overlay/call",
        &["hopmesh-dht", "hopmesh-keys", "hopmesh-nat", "hopmesh-wire"],
    ),
    below(
        "hopmesh-membership",
        "protocol/membership",
        &[
            "hopmesh-call",
            "hopmesh-component",
            "hopmesh-dht",
            "hopmesh-fastpath",
            "hopmesh-keys",
            "hopmesh-ledger",
            "hopmesh-nat",
            "hopmesh-policy",
            "hopmesh-problem",
            "hopmesh-registry",
            "hopmesh-routing",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-directory",
        "protocol/directory",
        &[
            "hopmesh-component",
            "hopmesh-fastpath",
            "hopmesh-keys",
            "hopmesh-membership",
            "hopmesh-nat",
            "hopmesh-registry",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-overlay",
        "overlay",
        &[
            "hopmesh-call",
            "hopmesh-component",
            "hopmesh-dht",
            "hopmesh-directory",
            "hopmesh-fastpath",
            "hopmesh-keys",
            "hopmesh-membership",
            "hopmesh-nat",
            "hopmesh-problem",
            "hopmesh-shaper",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-naming",
        "protocol/naming",
        &[
            "hopmesh-component",
            "hopmesh-directory",
            "hopmesh-fastpath",
            "hopmesh-keys",
            "hopmesh-ledger",
            "hopmesh-membership",
            "hopmesh-nat",
            "hopmesh-overlay",
            "hopmesh-policy",
            "hopmesh-problem",
            "hopmesh-registry",
            "hopmesh-routing",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-access",
        "protocol/access",
        &[
            "hopmesh-component",
            "hopmesh-fastpath",
            "hopmesh-keys",
            "hopmesh-ledger",
            "hopmesh-membership",
            "hopmesh-naming",
            "hopmesh-overlay",
            "hopmesh-policy",
            "hopmesh-problem",
            "hopmesh-registry",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-certificates",
        "protocol/certificates",
        &[
            "hopmesh-directory",
            "hopmesh-ledger",
            "hopmesh-membership",
            "hopmesh-naming",
            "hopmesh-overlay",
            "hopmesh-problem",
            "hopmesh-registry",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-presence",
        "protocol/presence",
        &[
            "hopmesh-access",
            "hopmesh-component",
            "hopmesh-directory",
            "hopmesh-membership",
            "hopmesh-naming",
            "hopmesh-overlay",
            "hopmesh-registry",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-users",
        "protocol/users",
        &[
            "hopmesh-access",
            "hopmesh-component",
            "hopmesh-directory",
            "hopmesh-fastpath",
            "hopmesh-keys",
            "hopmesh-ledger",
            "hopmesh-membership",
            "hopmesh-naming",
            "hopmesh-overlay",
            "hopmesh-policy",
            "hopmesh-problem",
            "hopmesh-registry",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-node",
        "protocol/node",
        &[
            "hopmesh-access",
            "hopmesh-call",
            "hopmesh-certificates",
            "hopmesh-component",
            "hopmesh-dht",
            "hopmesh-directory",
            "hopmesh-fastpath",
            "hopmesh-keys",
            "hopmesh-ledger",
            "hopmesh-membership",
            "hopmesh-naming",
            "hopmesh-nat",
            "hopmesh-overlay",
            "hopmesh-policy",
            "hopmesh-presence",
            "hopmesh-problem",
            "hopmesh-registry",
            "hopmesh-routing",
            "hopmesh-users",
            "hopmesh-wire",
        ],
    ),
    below(
        "hopmesh-scenarios",
        "tests/scenarios",
        &[
            "hopmesh-access",
            "hopmesh-call",
            "hopmesh-certificates",
            "hopmesh-component",
            "hopmesh-dht",
            "hopmesh-directory",
            "hopmesh-fastpath",
            "hopmesh-keys",
            "hopmesh-ledger",
            "hopmesh-membership",
            "hopmesh-naming",
            "hopmesh-nat",
            "hopmesh-node",
            "hopmesh-overlay",
            "hopmesh-policy",
            "hopmesh-presence",
            "hopmesh-problem",
            "hopmesh-registry",
            "hopmesh-routing",
            "hopmesh-sim",
            "hopmesh-users",
            "hopmesh-wire",
        ],
    ),
    below("hopmesh-config", "config", &["hopmesh-wire"]),
    below(
        "hopmesh-sim",
        "tests/sim",
        &[
            "hopmesh-dht",
            "hopmesh-hostile",
            "hopmesh-ledger",
            "hopmesh-fastpath",
            "hopmesh-membership",
            "hopmesh-node",
            "hopmesh-problem",
            "hopmesh-registry",
            "hopmesh-wire",
        ],
    ),
    above(
        "hopmesh-fuzz-bodies",
        "tests/fuzz/bodies",
        &[
            "hopmesh",
            "hopmesh-cli",
            "hopmesh-config",
            "hopmesh-daemon",
            "hopmesh-dht",
            "hopmesh-hub-broker",
            "hopmesh-hub-engine",
            "hopmesh-hub-switch",
            "hopmesh-ledger",
            "hopmesh-migrate",
            "hopmesh-nsm",
            "hopmesh-nsm-protocol",
            "hopmesh-fastpath",
            "hopmesh-node",
            "hopmesh-policy",
            "hopmesh-registry",
            "hopmesh-share",
            "hopmesh-share-https",
            "hopmesh-wire",
            "hopmesh-work-compose",
            "hopmesh-work-kube",
            "hopmesh-work-model",
            "hopmesh-work-runtime",
        ],
    ),
    above(
        "hopmesh-api",
        "programs/api",
        &["hopmesh-platform", "hopmesh-problem"],
    ),
    above(
        "hopmesh-sdk",
        "programs/api/sdk",
        &["hopmesh-api", "hopmesh-platform", "hopmesh-wire"],
    ),
    below("hopmesh-hub-engine", "addons/hub/engine", &[]),
    below(
        "hopmesh-hub-broker",
        "addons/hub/broker",
        &["hopmesh-hub-engine"],
    ),
    below(
        "hopmesh-hub-switch",
        "addons/hub/switch",
        &["hopmesh-hub-engine"],
    ),
    below(
        "hopmesh-hub-sim",
        "addons/hub/sim",
        &[
            "hopmesh-hub-broker",
            "hopmesh-hub-engine",
            "hopmesh-hub-switch",
        ],
    ),
    above(
        "hopmesh-hub",
        "addons/hub",
        &[
            "hopmesh-api",
            "hopmesh-hub-broker",
            "hopmesh-hub-engine",
            "hopmesh-hub-switch",
            "hopmesh-sdk",
        ],
    ),
    above(
        "hopmesh",
        "src",
        &[
            "hopmesh-config",
            "hopmesh-dht",
            "hopmesh-migrate",
            "hopmesh-fastpath",
            "hopmesh-node",
            "hopmesh-platform",
            "hopmesh-policy",
            "hopmesh-wire",
            "hopmesh-problem",
            "hopmesh-worker",
            // Only for `src/root_tests`.
            "hopmesh-netns-tests",
        ],
    ),
    above(
        "hopmesh-worker",
        "worker",
        &[
            "hopmesh-config",
            "hopmesh-dht",
            "hopmesh-fastpath",
            "hopmesh-node",
            "hopmesh-platform",
            "hopmesh-wire",
        ],
    ),
    above("hopmesh-python", "programs/python", &["hopmesh"]),
    above(
        "hopmesh-platform",
        "platform",
        &["hopmesh-wire", "hopmesh-problem"],
    ),
    above(
        "hopmesh-cmdline",
        "programs/api/cmdline",
        &[
            "hopmesh-api",
            "hopmesh-config",
            "hopmesh-platform",
            "hopmesh-sdk",
            "hopmesh-wire",
        ],
    ),
    above(
        "hopmesh-daemon",
        "programs/daemon",
        &[
            "hopmesh",
            "hopmesh-api",
            "hopmesh-policy",
            "hopmesh-cmdline",
            "hopmesh-config",
            "hopmesh-fastpath",
            "hopmesh-node",
            "hopmesh-platform",
            "hopmesh-sdk",
            "hopmesh-wire",
            "hopmesh-problem",
        ],
    ),
    above(
        "hopmesh-cli",
        "programs/cli",
        &[
            "hopmesh-api",
            "hopmesh-cmdline",
            "hopmesh-config",
            "hopmesh-platform",
            "hopmesh-policy",
            "hopmesh-sdk",
            "hopmesh-wire",
        ],
    ),
    above(
        "hopmesh-programs",
        "programs",
        &[
            "hopmesh-cli",
            "hopmesh-daemon",
            "hopmesh-dht",
            "hopmesh-sdk",
            "hopmesh-wire",
        ],
    ),
    above(
        "hopmesh-netns-tests",
        "netns-tests",
        &[
            "hopmesh",
            "hopmesh-api",
            "hopmesh-hostile",
            "hopmesh-platform",
            "hopmesh-wire",
            "hopmesh-hub-netns-tests",
            "hopmesh-nsm-netns-tests",
            "hopmesh-share-netns-tests",
            "hopmesh-work-netns-tests",
        ],
    ),
    above(
        "hopmesh-hub-netns-tests",
        "addons/hub/netns-tests",
        &["hopmesh-netns-tests"],
    ),
    above(
        "hopmesh-nsm-netns-tests",
        "addons/nsm/netns-tests",
        &["hopmesh-netns-tests"],
    ),
    above(
        "hopmesh-share-netns-tests",
        "addons/share/netns-tests",
        &["hopmesh-netns-tests"],
    ),
    above(
        "hopmesh-work-netns-tests",
        "addons/work/netns-tests",
        &["hopmesh-netns-tests"],
    ),
    above(
        "hopmesh-nsm-protocol",
        "addons/nsm/protocol",
        &["hopmesh-api", "hopmesh-sdk"],
    ),
    above(
        "hopmesh-nsm-helper",
        "addons/nsm/helper",
        &["hopmesh-api", "hopmesh-sdk"],
    ),
    above(
        "hopmesh-nsm-vwire",
        "addons/nsm/vwire",
        &[
            "hopmesh-api",
            "hopmesh-nsm-protocol",
            "hopmesh-platform",
            "hopmesh-sdk",
        ],
    ),
    above(
        "hopmesh-nsm",
        "addons/nsm",
        &[
            "hopmesh-api",
            "hopmesh-nsm-protocol",
            "hopmesh-sdk",
            "hopmesh-nsm-helper",
        ],
    ),
    above(
        "hopmesh-work",
        "addons/work",
        &[
            "hopmesh-api",
            "hopmesh-hub",
            "hopmesh-sdk",
            "hopmesh-work-compose",
            "hopmesh-work-consensus",
            "hopmesh-work-kube",
            "hopmesh-work-model",
            "hopmesh-work-placement",
            "hopmesh-work-runtime",
        ],
    ),
    above(
        "hopmesh-work-consensus",
        "addons/work/consensus",
        &[
            "hopmesh-sdk",
            "hopmesh-work-model",
            "hopmesh-work-placement",
        ],
    ),
    above(
        "hopmesh-work-compose",
        "addons/work/compose",
        &["hopmesh-wire", "hopmesh-work-model"],
    ),
    above(
        "hopmesh-work-model",
        "addons/work/model",
        &["hopmesh-work-placement"],
    ),
    below("hopmesh-work-placement", "addons/work/placement", &[]),
    above(
        "hopmesh-work-kube",
        "addons/work/kube",
        &["hopmesh-sdk", "hopmesh-work-model"],
    ),
    above(
        "hopmesh-work-runtime",
        "addons/work/runtime",
        &["hopmesh-api", "hopmesh-sdk", "hopmesh-work-model"],
    ),
    above(
        "hopmesh-work-runner",
        "addons/work/runner",
        &[
            "hopmesh-api",
            "hopmesh-sdk",
            "hopmesh-nsm-helper",
            "hopmesh-platform",
            "hopmesh-work-model",
            "hopmesh-work-runtime",
        ],
    ),
    below(
        "hopmesh-work-sim",
        "addons/work/sim",
        &["hopmesh-work-placement"],
    ),
    above(
        "hopmesh-share-https",
        "addons/share/https",
        &["hopmesh-sdk"],
    ),
    above(
        "hopmesh-share",
        "addons/share",
        &[
            "hopmesh-api",
            "hopmesh-dht",
            "hopmesh-nat",
            "hopmesh-platform",
            "hopmesh-sdk",
            "hopmesh-share-https",
            "hopmesh-wire",
        ],
    ),
    above("hopmesh-sample", "tests/sample", &[]),
    above(
        "hopmesh-hostile",
        "netns-tests/hostile",
        &[
            "hopmesh-ledger",
            "hopmesh-fastpath",
            "hopmesh-node",
            "hopmesh-wire",
        ],
    ),
    above(
        "hopmesh-root-tests",
        "tests/root",
        &[
            "hopmesh",
            "hopmesh-node",
            "hopmesh-platform",
            "hopmesh-wire",
        ],
    ),
    above(
        "hopmesh-architecture",
        "tests/architecture",
        &["hopmesh-routing"],
    ),
    above("xtask", "xtask", &[]),
];

/// Packages that crates below the line must not depend on, even indirectly, because they wait or
/// access the operating system.
const IMPURE: [&str; 17] = [
    "async-io",
    "async-std",
    "hyper",
    "hyper-util",
    "if-watch",
    "mio",
    "nix",
    "polling",
    "quinn-udp",
    "rtnetlink",
    "rustix",
    "smol",
    "socket2",
    "tokio",
    "tonic",
    "tun-rs",
    "zbus",
];

/// Packages that crates below the line must not depend on directly, because they provide randomness
/// without a seed.
const ENTROPY: [&str; 4] = ["fastrand", "getrandom", "rand", "rand_os"];

/// The packages of the command line and of the gRPC server. A program that embeds a node must not
/// have to build them.
const PROGRAMS_ONLY: [&str; 9] = [
    "axum",
    "clap",
    "crossterm",
    "prost",
    "qrcode",
    "ratatui",
    "regorus",
    "tonic",
    "tracing-subscriber",
];

/// The tests of every crate may use this one.
const FOR_ALL_TESTS: &str = "hopmesh-sample";

fn wrong_arrows(graph: &Graph) -> Vec<String> {
    let mut wrong = Vec::new();
    for (_, package) in graph.members() {
        let Some(known) = CRATES.iter().find(|known| known.name == package.name) else {
            wrong.push(format!(
                "{} is not in the table of tests/architecture/arrows.rs",
                package.name
            ));
            continue;
        };
        let of_tests = package.dev_dependencies.iter();
        let of_tests = of_tests.filter(|to| graph.name(to) != FOR_ALL_TESTS);
        for to in package.dependencies.iter().chain(of_tests) {
            let to = graph.name(to);
            if graph
                .0
                .values()
                .any(|other| other.member && other.name == to)
                && !known.may.contains(&to)
            {
                wrong.push(format!("{} must not depend on {to}", package.name));
            }
        }
    }
    for known in CRATES {
        if !graph
            .members()
            .any(|(_, package)| package.name == known.name)
        {
            wrong.push(format!(
                "{} is in the table but not in the workspace",
                known.name
            ));
        }
    }
    wrong
}

fn crossings_of_the_line(graph: &Graph) -> Vec<String> {
    let mut wrong = Vec::new();
    for (id, package) in graph.members() {
        let pure = CRATES
            .iter()
            .any(|known| known.name == package.name && known.side == Side::Below);
        if !pure {
            continue;
        }
        let impure = |to: &str| IMPURE.contains(&to) || to.starts_with("netlink-");
        for (to, by) in graph.reached_from(id) {
            let to = graph.name(to);
            let by = graph.name(by);
            if impure(to) {
                wrong.push(format!("{} reaches {to} through {by}", package.name));
            }
        }
        // Development dependencies, such as divan, may access the machine indirectly. The tests
        // themselves must not.
        for to in package
            .dev_dependencies
            .iter()
            .map(|to| graph.name(to))
            .filter(|to| impure(to))
        {
            wrong.push(format!("{} tests with {to}", package.name));
        }
        for to in package
            .dependencies
            .union(&package.dev_dependencies)
            .map(|to| graph.name(to))
        {
            if ENTROPY.contains(&to) {
                wrong.push(format!(
                    "{} names {to}: randomness comes in as a seed",
                    package.name
                ));
            }
        }
    }
    wrong
}

fn ballast_of_the_library(graph: &Graph) -> Vec<String> {
    let (id, _) = graph
        .members()
        .find(|(_, package)| package.name == "hopmesh")
        .expect("the crate is in the table");
    let reached = graph
        .reached_from(id)
        .into_iter()
        .map(|(to, by)| (graph.name(to), graph.name(by)));
    let ballast = reached.filter(|(to, _)| PROGRAMS_ONLY.contains(to));
    ballast
        .map(|(to, by)| format!("the library reaches {to} through {by}"))
        .collect()
}

fn dependencies_of_the_task_runner(graph: &Graph) -> Vec<String> {
    let (_, package) = graph
        .members()
        .find(|(_, package)| package.name == "xtask")
        .expect("the crate is in the table");
    let named = package.dependencies.union(&package.dev_dependencies);
    named
        .map(|to| format!("xtask needs nothing but cargo, not {}", graph.name(to)))
        .collect()
}

#[test]
fn our_crates_have_only_permitted_dependencies() {
    assert_none(&wrong_arrows(&Graph::of_this_workspace()));
}

#[test]
fn sans_io_crates_do_not_depend_on_the_operating_system() {
    assert_none(&crossings_of_the_line(&Graph::of_this_workspace()));
}

#[test]
fn the_library_does_not_depend_on_the_command_line_or_the_grpc_server() {
    let graph = Graph::of_this_workspace();
    assert_none(&ballast_of_the_library(&graph));
    let wrong = ballast_of_the_library(&graph.with_arrow("hopmesh-config", "clap"));
    assert_eq!(wrong, ["the library reaches clap through hopmesh-config"]);
}

#[test]
fn the_task_runner_has_no_dependencies() {
    assert_none(&dependencies_of_the_task_runner(&Graph::of_this_workspace()));
}

#[test]
fn a_forbidden_dependency_is_noticed() {
    let graph = Graph::of_this_workspace();
    for (from, to) in [
        ("hopmesh-nat", "hopmesh-routing"),
        ("hopmesh-wire", "hopmesh-nat"),
        ("hopmesh-wire", "hopmesh-config"),
        ("hopmesh-overlay", "hopmesh-config"),
        ("hopmesh-membership", "hopmesh-node"),
        ("hopmesh-ledger", "hopmesh-registry"),
        ("hopmesh", "hopmesh-registry"),
        ("hopmesh-sim", "hopmesh"),
        ("hopmesh-netns-tests", "hopmesh-overlay"),
    ] {
        let wrong = wrong_arrows(&graph.clone().with_arrow(from, to));
        assert_eq!(wrong, [format!("{from} must not depend on {to}")]);
    }
    let wrong = wrong_arrows(&graph.altered("libc", |package| package.member = true));
    assert_eq!(
        wrong.first().map(String::as_str),
        Some("libc is not in the table of tests/architecture/arrows.rs")
    );
}

#[test]
fn an_indirect_system_dependency_is_noticed() {
    let graph = Graph::of_this_workspace();
    for (from, to) in [
        ("hopmesh-wire", "tokio"),
        ("snow", "socket2"),
        ("toml", "rustix"),
    ] {
        let wrong = crossings_of_the_line(&graph.clone().with_arrow(from, to));
        assert!(
            wrong
                .iter()
                .any(|line| line.ends_with(&format!(" reaches {to} through {from}"))),
            "{wrong:?}"
        );
    }
    let wrong = crossings_of_the_line(&graph.clone().with_arrow("hopmesh-sim", "getrandom"));
    assert_eq!(
        wrong,
        ["hopmesh-sim names getrandom: randomness comes in as a seed"]
    );
    let tokio = graph
        .0
        .iter()
        .find(|(_, package)| package.name == "tokio")
        .expect("hopmesh depends on tokio")
        .0
        .clone();
    let tests = graph.clone().altered("hopmesh-nat", |package| {
        package.dev_dependencies.extend([tokio])
    });
    assert_eq!(
        crossings_of_the_line(&tests),
        ["hopmesh-nat tests with tokio"]
    );
    assert!(!dependencies_of_the_task_runner(&graph.with_arrow("xtask", "libc")).is_empty());
}
