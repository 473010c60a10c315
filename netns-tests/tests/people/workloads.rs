//! CI jobs and pods join with a token.

use std::time::{SystemTime, UNIX_EPOCH};

use netns_tests::{
    DEADLINE, IdentityProvider, Lab, Machine, Process, ProviderKind, await_output, refused, words,
};
use serde_json::{Value, json};

fn show(machine: &Machine, settings: &Value, token: &str) -> Process {
    let link = settings["link"].as_str().expect("it has a link");
    let command = [
        "login",
        link,
        "--token-file",
        "-",
        "--machine-name",
        machine.name(),
    ];
    machine.launch(&[], &command, Some(token.as_bytes()))
}

fn must_refuse(machine: &Machine, settings: &Value, token: &str, reason: &str) {
    refused(show(machine, settings, token).done(DEADLINE), &[reason]);
}

fn assert_is_ephemeral_with_tag(admin: &Machine, name: &str, tag: &str) {
    let machine = await_output(
        admin,
        &format!("machines show {name}"),
        &format!("\"{tag}\""),
    );
    assert_eq!(machine["roles"], json!(["member", "ephemeral"]));
}

#[test]
fn only_a_fresh_token_of_the_issuer_for_this_network_admits_a_job() {
    let lab = Lab::new();
    let [host, admin, job, bound, thief] =
        ["issuer", "admin", "job", "bound", "thief"].map(|it| lab.machine(it));
    let address = admin.up().v4;
    let mut issuer = IdentityProvider::start(ProviderKind::OidcProvider, &host, None);
    let command = format!(
        "sso workload set ci --issuer {} --ca {} --claim project=42 --tag ci",
        issuer.issuer,
        issuer.ca()
    );
    let settings = admin.json(&words(&command));

    let now_s = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let claims = json!({
        "iss": issuer.issuer, "aud": settings["audience"], "sub": "job", "project": 42, "iat": now_s, "exp": now_s + 3600,
    });
    for (forgery, reason) in [
        ("no signature", "not signed"),
        ("public key as secret", "not signed"),
        ("other key", "not signed"),
        (r#"{"exp": 1}"#, "expired"),
        (r#"{"aud": "hopmesh:another"}"#, "another client, network"),
        (r#"{"project": 43}"#, "no workload"),
    ] {
        println!("forgery: {forgery}");
        issuer.forge(forgery);
        must_refuse(&thief, &settings, &issuer.sign(&host, &claims), reason);
    }

    issuer.forge("{}");
    let of_old_key = issuer.sign(&host, &claims);
    issuer.rotate_key(&host);
    let token = issuer.sign(&host, &claims);
    job.adopt(show(&job, &settings, &token));
    job.await_ping(address.into(), DEADLINE);
    assert_is_ephemeral_with_tag(&admin, "job", "ci");
    must_refuse(&thief, &settings, &token, "has used this token");
    must_refuse(&thief, &settings, &of_old_key, "not signed");

    let link = settings["link"].as_str().unwrap();
    let audience = bound.json(&["login", link, "--print-audience"])["audience"].take();
    issuer.forge(&json!({ "aud": audience }).to_string());
    let token = issuer.sign(&host, &claims);
    must_refuse(
        &thief,
        &settings,
        &token,
        "another client, network or machine",
    );
    bound.adopt(show(&bound, &settings, &token));
}

mod long {
    use netns_tests::wait_until;

    use super::*;

    const API_SERVER: &str = r#"cd "$0"
openssl genrsa -out accounts.key 2048
echo 'testing,admin,1,"system:masters"' > tokens.csv
exec "$1/kube-apiserver" --etcd-servers=http://127.0.0.1:2379 --cert-dir=certs --token-auth-file=tokens.csv \
    --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key \
    --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=10.96.0.0/12"#;

    #[test]
    fn a_token_of_kubernetes_admits_a_pod_of_the_named_service_account() {
        let lab = Lab::new();
        let [cluster, admin, pod, thief] =
            ["cluster", "admin", "pod", "thief"].map(|it| lab.machine(it));
        let programs = netns_tests::kubernetes::programs().display().to_string();
        let folder = cluster.folder().display().to_string();
        let _etcd = cluster.start(&[
            &format!("{programs}/etcd"),
            "--data-dir",
            &format!("{folder}/etcd"),
        ]);
        let _server = cluster.start(&["sh", "-ec", API_SERVER, &folder, &programs]);

        let kubectl = |arguments: &str| {
            let line = format!(
                "{programs}/kubectl --server https://127.0.0.1:6443 --insecure-skip-tls-verify --token testing {arguments}"
            );
            let succeed = || Some(cluster.run(&words(&line))).filter(|done| done.code == Some(0));
            wait_until(&line, 4 * DEADLINE, succeed).stdout
        };
        let keys = format!("{folder}/keys.json");
        std::fs::write(&keys, kubectl("get --raw /openid/v1/jwks")).unwrap();

        admin.up();
        let settings = admin.json(&words(&format!(
            "sso workload set web --issuer https://kubernetes.default.svc --keys {keys} --tag web \
             --claim kubernetes.io.namespace=default --claim kubernetes.io.serviceaccount.name=web"
        )));
        let audience = settings["audience"].as_str().unwrap();
        kubectl("create serviceaccount web");
        kubectl("create serviceaccount other");

        let token = kubectl(&format!("create token web --audience {audience}"));
        pod.adopt(show(&pod, &settings, &token));
        assert_is_ephemeral_with_tag(&admin, "pod", "web");

        must_refuse(&thief, &settings, &token, "has used this token");
        must_refuse(
            &thief,
            &settings,
            &kubectl("create token web"),
            "another client",
        );
        let of_other = kubectl(&format!("create token other --audience {audience}"));
        must_refuse(&thief, &settings, &of_other, "no workload");
    }
}
