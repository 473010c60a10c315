//! Labels connect services and network policies only to the workloads within their reach.

use netns_tests::{Machine, wait_until, words};
use serde_json::json;

use super::{
    PATIENCE, PODS, SERVICES, agents, await_names, await_output, create, forge_text, heads, list,
    manifest_with, pair, pod, send, service, submit,
};

const POLICIES: &str = "apis/networking.k8s.io/v1/namespaces/default/networkpolicies";

#[test]
fn a_change_neither_lends_nor_loses_the_reach_of_an_object() {
    let [a, b] = pair(&[("a", "deploy:*"), ("b", "deploy:front deploy:site")]);
    let [_admin, mut tenant] = agents([&a, &b]);
    submit(&b, "run site -- /bin/true");
    let reach = r#","reach":["front","site"]"#;

    // Version 0.2 states no reach.
    forge_text(&mut tenant, &b, "site", reach, "");
    wait_until("the signer's grants count", PATIENCE, || {
        let version = heads(&a)[0][2].take();
        (version["generation"] == 2 && version["reach"] == json!(["front", "site"])).then_some(())
    });

    for replicas in ["2", "3"] {
        a.json(&["work", "scale", "site", replicas]);
        let manifest = manifest_with(&a, reach);
        assert!(manifest.is_some(), "an edit must lend nothing");
    }
    a.json(&words("work run site -- /bin/true"));
    assert_eq!(manifest_with(&a, reach), None);

    let mut front = service("front", "bank");
    create(&a, PODS, &pod("bank", "bank"));
    create(&a, SERVICES, &front);
    wait_until("b has all heads", PATIENCE, || {
        (heads(&b).as_array()?.len() == 3).then_some(())
    });
    front["metadata"]["labels"] = json!({"new": "label"});
    let reply = wait_until("b has the service", PATIENCE, || {
        let text = send(&b, "PUT", &format!("{SERVICES}/front"), &front).stdout;
        (text.contains("Forbidden") || text.contains("creationTimestamp")).then_some(text)
    });
    assert!(reply.contains("may select the workload bank"), "{reply}");
}

#[test]
fn only_the_hosts_of_its_workloads_publish_under_the_name_of_a_service() {
    let [a, b] = pair(&[
        ("a", "deploy:*"),
        ("b", "deploy:front deploy:site host:site"),
    ]);
    let [mut author, _other] = agents([&a, &b]);
    create(&a, SERVICES, &service("front", "bank"));
    create(&a, PODS, &pod("bank", "bank"));
    await_output(&b, "record get replicas/reserve/work/0 --owner a", "front");
    await_publishing(&b, false);

    author.kill();
    create(&b, PODS, &pod("site", "bank"));
    await_publishing(&b, true);
}

#[test]
fn a_service_from_version_0_2_keeps_the_hosts_of_another_deployers_workload() {
    let [a, b] = pair(&[
        ("a", "deploy:bank host:bank deploy:late"),
        ("b", "deploy:front deploy:back"),
    ]);
    let [_host, mut tenant] = agents([&a, &b]);
    create(&a, PODS, &pod("bank", "bank"));
    create(&b, SERVICES, &service("front", "bank"));
    let reservation = "record get replicas/reserve/work/0 --owner b";
    await_output(&a, reservation, "front");
    await_publishing(&a, false);

    // Version 0.2 has stored no reach, and no list of its names.
    await_head(&b, "bank");
    b.shell(&format!(
        "sed -i s/names_at_upgrade/unknown/ {}/work/settings.json",
        b.state_dir().display()
    ));
    forge_text(&mut tenant, &b, "front", r#","reach":["back","front"]"#, "");
    await_output(&a, reservation, "bank");
    await_publishing(&a, true);

    // The second service shows that the reservations were updated since then.
    create(&a, PODS, &pod("late", "other"));
    await_head(&b, "late");
    create(&b, SERVICES, &service("back", "none"));
    await_output(&b, &reservation.replace("/0", "/1"), "back");
    let listed = b.hopmesh(&words(reservation)).ok();
    assert!(
        listed.contains("bank") && !listed.contains("late"),
        "{listed}"
    );
}

fn await_head(machine: &Machine, name: &str) {
    wait_until(
        &format!("{} knows {name}", machine.name()),
        PATIENCE,
        || {
            heads(machine)
                .to_string()
                .find(&format!(r#""name":"{name}""#))
        },
    );
}

#[test]
fn the_list_warns_of_a_network_policy_that_selects_a_workload_beyond_its_reach() {
    let [a, b] = pair(&[("a", "deploy:*"), ("b", "deploy:site deploy:wall")]);
    let _agents = agents([&a, &b]);
    let selector = json!({"matchLabels": {"app": "bank"}});
    let wall = json!({"metadata": {"name": "wall"}, "spec": {"podSelector": selector}});
    create(&b, POLICIES, &wall);
    for (name, app) in [("bank", "bank"), ("other", "other"), ("site", "bank")] {
        create(&a, PODS, &pod(name, app));
    }
    await_names(&a, "workloads", &["bank", "other", "site"]);

    await_output(&a, "work list", "the NetworkPolicy wall selects it");
    let problems = list(&a)["problems"].take();
    let names = problems.as_object().into_iter().flat_map(|all| all.keys());
    assert!(names.eq(["bank"]), "{problems}");

    // The advice works.
    let _ = send(&a, "DELETE", &format!("{POLICIES}/wall"), &json!({})).ok();
    create(&a, POLICIES, &wall);
    assert_eq!(list(&a)["problems"], json!({}));
}

/// Waits until the node of a machine accepts or refuses an instance of the service `front`.
fn await_publishing(machine: &Machine, is_allowed: bool) {
    let what = format!("{} may publish: {is_allowed}", machine.name());
    wait_until(&what, PATIENCE, || {
        let reply = machine.hopmesh(&words("publish front --port 80 --health none"));
        let _withdrawn = machine.hopmesh(&["services", "remove", "front"]);
        ((reply.code == Some(0)) == is_allowed).then_some(())
    });
}
