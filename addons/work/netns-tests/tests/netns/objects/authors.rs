//! An object has only the grants of its author, and nobody can name another author.

use netns_tests::wait_until;
use serde_json::json;

use super::{
    PATIENCE, PODS, SERVICES, agents, assert_refused, await_log, await_manifest, await_output,
    create, forge, forge_text, heads, list, pair, pod, service, set_policy, submit,
};

#[test]
fn a_deployer_names_no_other_author_and_joins_no_other_service() {
    let [a, b] = pair(&[("a", "deploy:*"), ("b", "deploy:site")]);
    let [_honest, mut hostile] = agents([&a, &b]);
    submit(&b, "run site -- /bin/true");
    let await_author = |name: &str| {
        wait_until(&format!("the author is {name}"), PATIENCE, || {
            (list(&a)["workloads"][0]["author"] == name).then_some(())
        });
    };
    await_author("b");

    let manifest = await_manifest(&b, "/bin/true");
    forge(&mut hostile, &b, "site", &manifest, |head| {
        head["author"] = list(&a)["machines"][0]["id"].take();
    });
    await_author("unknown");

    create(&a, SERVICES, &service("front", "bank"));
    // A signature for the forged version would have taken the first number.
    await_output(&b, "record get work/head/0 --owner a", "front");
    submit(&b, "stop site");
    let refusal = "does not grant deploy:front";
    assert_refused(&b, PODS, &pod("site", "bank"), refusal);
}

#[test]
fn a_machine_stays_the_author_of_its_workloads_with_new_keys() {
    let [a, b] = pair(&[("*", "deploy:*")]);
    let [_admin, mut author] = agents([&a, &b]);
    submit(&b, "run site -- /bin/true");
    let before = heads(&b)[0][1].take();

    author.kill();
    let invite = a.invite(&["--replace", "b"]);
    let rotation = b.launch(&[], &["rotate-key"], Some(invite.as_bytes()));
    let _ = rotation.done(PATIENCE).ok();
    author.restart();

    let after = wait_until("the new keys sign the workload", PATIENCE, || {
        Some(heads(&a)[0][1].take()).filter(|head| head["generation"] == 2)
    });
    assert!(after["author"] != before["author"] && after["digest"] == before["digest"]);
}

#[test]
fn a_grant_for_one_workload_gives_no_role_and_no_other_account() {
    let [a, _b] = pair(&[("a", "deploy:web"), ("b", "deploy:*")]);
    let _agent = agents([&a]);
    for kind in [
        "namespaces/default/roles",
        "namespaces/default/rolebindings",
        "clusterroles",
        "clusterrolebindings",
    ] {
        let path = format!("apis/rbac.authorization.k8s.io/v1/{kind}");
        let role = json!({"metadata": {"name": "web"}});
        assert_refused(&a, &path, &role, "does not grant deploy:*");
    }

    let mut web = pod("web", "web");
    web["spec"]["serviceAccountName"] = "monitor".into();
    assert_refused(&a, PODS, &web, "does not grant deploy:monitor");
    web["spec"]["serviceAccountName"] = "default".into();
    create(&a, PODS, &web);
}

#[test]
fn a_job_reads_only_the_topics_of_its_author() {
    let [a, b] = pair(&[
        ("a", "host:* topic:#"),
        ("b", "deploy:site subscribe:site/#"),
    ]);
    let [honest, mut hostile] = agents([&a, &b]);
    let greedy = "work on # --name site -- /bin/cat";
    await_output(&b, greedy, "does not grant subscribe:#");
    submit(&b, "on site/+ --name site -- /bin/cat");
    await_manifest(&a, "site/+");

    forge_text(&mut hostile, &b, "site", "site/+", "#");
    await_log(&honest, "its author lacks subscribe:#");
}

#[test]
fn no_deployer_signs_a_job_whose_author_has_lost_its_topic() {
    let rules = [
        ("a", "deploy:* topic:#"),
        ("b", "deploy:site"),
        ("b", "subscribe:site/#"),
    ];
    let [a, b] = pair(&rules);
    let _agents = agents([&a, &b]);
    submit(&b, "on site/+ --name site -- /bin/cat");
    await_manifest(&a, "site/+");

    set_policy(&a, &rules[..2]);
    submit(&a, "run other -- /bin/true");
    // A signature for the job would have taken the first number.
    await_output(&b, "record get work/head/0 --owner a", "other");
}
