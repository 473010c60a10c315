//! Edits a resolv.conf in a temporary directory.

use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

use tempfile::TempDir;

use super::*;
use crate::host::PlainJournal;
use crate::linux::resolver::{Resolver, ResolverKind, restore};

const FOUND: &str =
    "# mine\nsearch lan\nnameserver 192.0.2.1\nnameserver 192.0.2.2\noptions edns0\n";

struct Machine {
    directory: TempDir,
    host: System,
    state: PlainJournal,
    resolver: Resolver,
}

impl Machine {
    async fn new(text: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("etc")).unwrap();
        fs::write(directory.path().join("etc/resolv.conf"), text).unwrap();
        let host = System {
            root: directory.path().to_owned(),
            bus: "unix:path=/nonexistent".into(),
        };
        let state = PlainJournal::open(&directory.path().join("state")).unwrap();
        let resolver = Resolver::detect(host.clone()).await;
        assert_eq!(*resolver.kind(), ResolverKind::File);
        Self {
            directory,
            host,
            state,
            resolver,
        }
    }

    async fn apply(&mut self) -> Result<()> {
        self.resolver.apply(&plan("hm0"), &self.state).await
    }

    async fn revert(&mut self) {
        self.resolver.revert(&self.state).await.unwrap();
    }

    fn path(&self) -> PathBuf {
        self.host.resolv_conf()
    }

    fn text(&self) -> String {
        fs::read_to_string(self.path()).unwrap()
    }

    fn put(&self, text: &str) {
        fs::write(self.path(), text).unwrap();
    }
}

fn plan(interface: &str) -> ResolverPlan {
    ResolverPlan {
        interface: interface.into(),
        index: 7,
        servers: vec!["10.77.0.1".parse().unwrap(), "127.0.0.77".parse().unwrap()],
        zones: vec![Zone::new("home.internal").unwrap()],
        is_everything: false,
        yields_to_tls: false,
        search: None,
    }
}

#[tokio::test]
async fn our_server_is_inserted_first_and_removed_without_a_trace() {
    let mut machine = Machine::new(FOUND).await;
    fs::set_permissions(machine.path(), Permissions::from_mode(0o640)).unwrap();
    machine.apply().await.unwrap();
    let servers: Vec<_> = machine
        .host
        .servers()
        .iter()
        .map(IpAddr::to_string)
        .collect();
    assert_eq!(
        servers,
        ["127.0.0.77", "192.0.2.1", "192.0.2.2"],
        "the loopback address must be preferred"
    );
    assert!(machine.text().ends_with(FOUND));
    assert_eq!(fs::metadata(machine.path()).unwrap().mode() & 0o7777, 0o640);
    assert!(machine.resolver.is_in_effect());
    assert!(
        machine.resolver.describe().contains("home.internal"),
        "{}",
        machine.resolver.describe()
    );
    machine.revert().await;
    assert_eq!(machine.text(), FOUND);
    assert_eq!(fs::metadata(machine.path()).unwrap().mode() & 0o7777, 0o640);
    assert_eq!(
        fs::read_dir(machine.directory.path().join("etc"))
            .unwrap()
            .count(),
        1,
        "no extra file may be left"
    );
}

#[tokio::test]
async fn applying_is_idempotent() {
    let mut machine = Machine::new(FOUND).await;
    machine.apply().await.unwrap();
    let once = machine.text();
    machine.apply().await.unwrap();
    assert_eq!(machine.text(), once);
    machine.revert().await;
    machine.revert().await;
    assert_eq!(machine.text(), FOUND);
}

#[tokio::test]
async fn a_file_rewritten_by_another_program_is_kept() {
    let mut machine = Machine::new(FOUND).await;
    machine.apply().await.unwrap();
    let new = "nameserver 198.51.100.1\n";
    machine.put(new);
    assert!(!machine.resolver.is_in_effect());
    assert!(
        machine.resolver.describe().contains("overwritten"),
        "{}",
        machine.resolver.describe()
    );
    machine.revert().await;
    assert_eq!(machine.text(), new);

    machine.apply().await.unwrap();
    machine.put(&format!("{}nameserver 198.51.100.2\n", machine.text()));
    machine.revert().await;
    assert_eq!(machine.text(), format!("{new}nameserver 198.51.100.2\n"));

    // A program that keeps the servers and drops the comments.
    machine.apply().await.unwrap();
    machine.put("nameserver 127.0.0.77\nnameserver 198.51.100.3\n");
    machine.revert().await;
    assert_eq!(machine.text(), "nameserver 198.51.100.3\n");
}

#[tokio::test]
async fn a_symlink_that_replaced_the_file_is_left_alone() {
    let mut machine = Machine::new(FOUND).await;
    machine.apply().await.unwrap();
    let text = machine.text();
    let elsewhere = machine.directory.path().join("elsewhere");
    fs::rename(machine.path(), &elsewhere).unwrap();
    symlink(&elsewhere, machine.path()).unwrap();
    machine.revert().await;
    assert_eq!(machine.text(), text);
    assert!(machine.path().is_symlink());
    fs::remove_file(machine.path()).unwrap();
    assert!(
        !restore(&machine.host, &machine.state).await.unwrap(),
        "the journal must have been cleared"
    );
}

#[tokio::test]
async fn a_file_without_another_server_is_not_changed() {
    let mut machine = Machine::new("search lan\n").await;
    let error = machine.apply().await.unwrap_err();
    assert!(
        error.to_string().contains("lists no server except ours"),
        "{error}"
    );
    assert_eq!(machine.text(), "search lan\n");
    assert!(!machine.resolver.is_in_effect());
}

#[tokio::test]
async fn two_networks_share_the_file_and_a_third_does_not() {
    let mut machine = Machine::new(FOUND).await;
    machine.apply().await.unwrap();
    let mut others = Vec::new();
    for (interface, expected) in [("hm1", true), ("hm2", false)] {
        let state = PlainJournal::open(&machine.directory.path().join(interface)).unwrap();
        let mut resolver = Resolver::detect(machine.host.clone()).await;
        assert_eq!(
            resolver.apply(&plan(interface), &state).await.is_ok(),
            expected,
            "{interface}"
        );
        others.push((resolver, state));
    }
    machine.revert().await;
    for (resolver, state) in &mut others {
        resolver.revert(state).await.unwrap();
    }
    assert_eq!(machine.text(), FOUND);
}

#[tokio::test]
async fn an_oversized_file_is_left_alone() {
    let text = format!("{FOUND}{}", "# padding\n".repeat(FILE_SIZE_MAX / 10));
    let mut machine = Machine::new(&text).await;
    let error = machine.apply().await.unwrap_err();
    assert!(error.to_string().contains("is too large"), "{error}");
    assert_eq!(machine.text(), text);
}

#[tokio::test]
async fn the_search_domain_is_restored_and_removed_after_other_programs_have_written() {
    let mut machine = Machine::new(FOUND).await;
    let plan = ResolverPlan {
        search: Zone::new("short-names.home.internal"),
        ..plan("hm0")
    };
    machine.resolver.apply(&plan, &machine.state).await.unwrap();
    assert_eq!(
        machine.host.search_list(),
        ["short-names.home.internal", "lan"]
    );
    assert!(!machine.resolver.is_lost());

    machine.put(&machine.text().replacen("search lan", "search office", 1));
    assert!(
        machine.resolver.is_lost(),
        "our line must not hide the owner's new domain"
    );
    machine.resolver.apply(&plan, &machine.state).await.unwrap();
    assert_eq!(
        machine.host.search_list(),
        ["short-names.home.internal", "office"]
    );

    // A program that keeps the settings and drops the comments.
    machine.put(
        "search office short-names.home.internal\nnameserver 127.0.0.77\nnameserver 192.0.2.1\n",
    );
    machine.revert().await;
    assert_eq!(machine.text(), "search office\nnameserver 192.0.2.1\n");
}

#[tokio::test]
async fn the_domain_of_the_hosts_name_is_still_searched() {
    let mut machine = Machine::new("nameserver 192.0.2.1\n").await;
    let kernel = machine.directory.path().join("proc/sys/kernel");
    fs::create_dir_all(&kernel).unwrap();
    fs::write(kernel.join("hostname"), "desk.office.example\n").unwrap();
    let plan = ResolverPlan {
        search: Zone::new("short-names.home.internal"),
        ..plan("hm0")
    };
    machine.resolver.apply(&plan, &machine.state).await.unwrap();
    assert_eq!(
        machine.host.search_list(),
        ["short-names.home.internal", "office.example"]
    );
    fs::write(kernel.join("hostname"), "desk\n").unwrap();
    assert!(!machine.resolver.is_lost());
    machine.revert().await;
    assert_eq!(machine.text(), "nameserver 192.0.2.1\n");
}
