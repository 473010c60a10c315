//! Applications as people write them: real servers in images, and an update under load.
#![cfg(test)]

use netns_tests::{Booted, Lab};
use work_netns_tests::{Work, prints};

use super::kubectl::install;

/// A request that is given up may still insert its order, so the limit is generous.
const CURL: &str = "curl --silent --connect-timeout 5 --max-time 60";
const PEERS: &str = "for n in 0 1; do kubectl exec ring-$n -- cat /www/version; done";

#[test]
fn a_shop_a_stateful_set_and_a_cron_job_run_from_a_registry() {
    let lab = Lab::new();
    let network = lab.machine("a");
    let booted = [Work::boot_with_controllers(
        &network,
        &["hopmesh", "hopmesh-work"],
    )];
    Work::join(&booted, None);
    let [a] = &booted;
    Work::offer(a, "--memory 4G --cpus 4");
    copy(a, &["images.sh", "shop.yaml", "others.yaml"]);
    a.shell("cd; . ./images.sh; start_registry; push_servers; push_box old");
    a.shell(
        "kubectl create secret docker-registry login --docker-server localhost:5000 \
        --docker-username me --docker-password secret",
    );
    a.shell("cd; kubectl apply -f shop.yaml -f others.yaml");

    prints(
        a,
        &format!("{CURL} a.home.internal:30080/cgi-bin/order"),
        "orders 1",
    );
    prints(a, "kubectl logs ring-0", "ring-1.ring says ring-1");
    prints(a, "kubectl logs ring-1", "ring-0.ring says ring-0");
    prints(a, "hopmesh work list | grep agent", "1/1");
    prints(
        a,
        "systemctl show --property TimeoutStopUSec 'libpod-?????????????*.scope'",
        "=1s",
    );
    a_bad_tag_stops_nothing_and_a_claim_outlives_its_pod(a);
    a_tag_is_resolved_once_for_each_rollout(a);
    prints(a, "hopmesh work logs report", "PONG");
    prints(
        a,
        "hopmesh work list --wide | grep 0.doomed",
        "it has passed its deadline",
    );
    assert!(
        !a.shell("hopmesh work list").contains("schema"),
        "the job must be deleted after its end"
    );
    volumes_are_listed_and_deleted(a);
}

#[test]
fn no_request_fails_while_a_deployment_is_updated() {
    let lab = Lab::new();
    let machines = ["a", "b"].map(|name| lab.machine(name));
    let [a, b] = &Work::start(machines.each_ref());
    copy(a, &["load.py", "update.yaml"]);
    a.shell("cd; kubectl create configmap load --from-file load.py; kubectl apply -f update.yaml");
    prints(a, "kubectl logs load-0", "answer old");

    a.shell("kubectl set env deployment/web ANSWER=broken");
    for command in [
        "hopmesh work list --wide",
        "hopmesh work why web --wide",
        "kubectl describe pod web-1",
    ] {
        prints(a, command, "readiness probe");
    }
    prints(
        a,
        "kubectl get pods --field-selector status.phase=Running",
        "web-1",
    );
    a.shell("kubectl set env deployment/web ANSWER=new");
    prints(
        a,
        "kubectl get pods --selector app=web --no-headers | wc -l; kubectl exec web-0 -- printenv \
         ANSWER",
        "1\nnew",
    );
    for machine in [a, b] {
        prints(
            machine,
            "systemctl list-units 'hopmesh_work-home-web-1.*.service'",
            "\n0 loaded units",
        );
    }
    a.shell("kubectl exec load-0 -- touch /tmp/enough");
    prints(a, "kubectl logs load-0", "in total");
    let log = a.shell("kubectl logs load-0");
    assert!(
        log.contains("answer new") && !log.contains("failed") && !log.contains("broken"),
        "{log}"
    );
}

fn a_bad_tag_stops_nothing_and_a_claim_outlives_its_pod(a: &Booted) {
    a.shell("kubectl set image deployment/postgres postgres=localhost:5000/postgres:typo");
    prints(
        a,
        "hopmesh work why postgres --wide",
        "its update waits: cannot pull localhost:5000/postgres:typo",
    );
    assert!(
        a.shell(&format!("{CURL} front.home.internal/cgi-bin/order"))
            .contains("orders 2")
    );
    a.shell("systemctl restart hopmesh-work@home; hopmesh work list");
    let restarted = "kubectl get pod postgres-0 -o jsonpath={.metadata.uid}";
    let before = a.shell(restarted);
    a.shell("kubectl delete pod postgres-0 --wait=false");
    prints(
        a,
        &format!("[ $({restarted}) != {before} ] && {CURL} front.home.internal/cgi-bin/order"),
        "orders 3",
    );
    a.shell("kubectl rollout undo deployment/postgres");
}

fn a_tag_is_resolved_once_for_each_rollout(a: &Booted) {
    a.shell("cd; . ./images.sh; push_box new; kubectl scale statefulset ring --replicas 3");
    prints(a, "kubectl exec ring-2 -- echo hello", "hello");
    assert_eq!(a.shell("kubectl exec ring-2 -- cat /www/version"), "old\n");
    a.shell("kubectl scale statefulset ring --replicas 2; hopmesh work restart ring");
    prints(a, PEERS, "new\nnew\n");
}

fn volumes_are_listed_and_deleted(a: &Booted) {
    prints(a, "hopmesh work volumes | grep ^orders", "in use");
    prints(
        a,
        "hopmesh work volumes --delete orders",
        "a replica uses orders",
    );
    prints(
        a,
        "hopmesh work volumes --delete ring-2",
        "Deleted ring-2 on a",
    );
    a.shell("cd; kubectl delete -f shop.yaml --wait=false --ignore-not-found");
    prints(
        a,
        "hopmesh work volumes | cut -d ' ' -f 1",
        "VOLUME\nring-0\nring-1\n",
    );
}

fn copy(machine: &Booted, files: &[&str]) {
    install(machine);
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/netns/applications");
    files
        .iter()
        .for_each(|file| machine.put(&folder.join(file), &format!("/root/{file}")));
}
