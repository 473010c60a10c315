use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;

use clap::Parser;
use tokio::task::LocalSet;

use super::*;
use crate::report::Kind;

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: Options,
}

fn reason(health: Option<&Health>) -> &str {
    match health {
        Some(Health::Down(trouble)) => &trouble.reason,
        other => panic!("the service must be down: {other:?}"),
    }
}

#[tokio::test]
async fn a_report_arrives_even_if_the_service_has_countless_problems() {
    let folder = tempfile::tempdir().unwrap();
    let options =
        Arguments::parse_from(["test", "--state-dir", folder.path().to_str().unwrap()]).options;
    let mut sent = Report {
        summary: "2 clients".into(),
        problems: vec![Problem::new("long", "a ".repeat(9000)); 99],
        ..<_>::default()
    };
    sent.add(Kind::Gauge, "clients", "Clients.", 2);
    let own = sent.clone();
    let exchange = async {
        tokio::select! {
            biased;
            never = serve(&options, "hub", move || own.clone()) => never,
            all = gather("home", Some(folder.path())) => all,
        }
    };
    let all = LocalSet::new().run_until(exchange).await;
    let [(&"hub", Health::Up(report))] = Vec::from_iter(&all)[..] else {
        panic!("{all:?}")
    };
    assert_eq!(
        (&report.summary, &report.metrics),
        (&sent.summary, &sent.metrics)
    );
    assert_eq!(report.problems.len(), REPORT_PROBLEMS_MAX);
}

#[tokio::test]
async fn a_service_without_reports_is_up_until_it_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(gather("home", Some(folder.path())).await, BTreeMap::new());
    assert_eq!(
        gather("home", Some(&folder.path().join("x".repeat(200)))).await,
        BTreeMap::new()
    );
    let listener = UnixListener::bind(folder.path().join("nsm.sock")).unwrap();
    assert!(matches!(
        gather("home", Some(folder.path())).await["nsm"],
        Health::Up(_)
    ));
    drop(listener);
    assert!(reason(gather("home", Some(folder.path())).await.get("nsm")).contains("killed"));
}

#[tokio::test]
async fn a_service_that_hangs_is_down() {
    let folder = tempfile::tempdir().unwrap();
    let _never_accepts = UnixListener::bind(folder.path().join("share.report.sock")).unwrap();
    assert!(
        reason(gather("home", Some(folder.path())).await.get("share")).contains("does not answer")
    );
}

#[tokio::test]
async fn a_stopped_unit_is_down_only_while_it_is_enabled_and_installed() {
    let folder = tempfile::tempdir().unwrap();
    let [socket, link, unit_file] =
        ["hub.sock", "link", "unit"].map(|name| folder.path().join(name));
    drop(UnixListener::bind(&socket).unwrap());
    let starter = Starter::Systemd {
        unit: "hopmesh-hub@lab".into(),
        link: link.clone(),
    };
    let service = Service {
        program: "hub",
        socket,
        starter,
    };
    assert_eq!(service.check().await, None);
    symlink(&unit_file, link).unwrap();
    assert_eq!(service.check().await, None);
    std::fs::write(unit_file, "").unwrap();
    assert!(reason(service.check().await.as_ref()).contains("enabled, but not running"));
}
