//! The shipped manifests in a real cluster, whose only machine is a member itself.

mod long {
    use std::path::Path;

    use crate::home::{Home, await_output, invite};

    const MANIFESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../xtask/packaging/container");
    const PROGRAMS: [&str; 7] = [
        "etcd",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-proxy",
        "kube-scheduler",
        "kubectl",
        "kubelet",
    ];

    #[test]
    fn pods_join_the_network_of_their_machine_and_route_to_its_services() {
        let home = Home::new();
        let Home { nas, laptop, .. } = &home;
        home.start_docker();
        let folder = netns_tests::kubernetes::programs();
        for program in PROGRAMS {
            nas.put(&folder.join(program), &format!("usr/bin/{program}"));
        }
        let _ = nas.run(&["sh", "-ec", include_str!("cluster.sh")]).ok();
        await_output(nas, "kubectl get nodes", " Ready");

        let apply = |manifest: &str, secret: &str| {
            nas.put(&Path::new(MANIFESTS).join(manifest), "root/manifest.yaml");
            nas.shell(&format!(
                "kubectl create secret generic {secret} --from-literal=invite={} &&
                kubectl apply --filename /root/manifest.yaml",
                invite(nas)
            ));
        };
        apply("kubernetes.yaml", "hopmesh");
        let resolver = "kubectl exec deployment/web --container web -- cat /etc/resolv.conf";
        await_output(nas, resolver, "short-names.home.internal");
        await_output(laptop, "curl -sS --max-time 3 http://web:8080", "hello");
        let fetch = "kubectl exec deployment/web --container web -- wget -qO- http://laptop:9000";
        await_output(nas, fetch, "hello");

        // A new pod is the same member.
        nas.shell("kubectl delete secret hopmesh && kubectl delete pods --all --grace-period 2");
        await_output(laptop, "curl -sS --max-time 3 http://web:8080", "hello");

        apply("kubernetes-router.yaml", "hopmesh-router");
        nas.shell(
            "kubectl expose deployment web --port 80 --target-port 8080 --cluster-ip 10.96.0.80",
        );
        let advertise = "kubectl exec deployment/hopmesh-router -- hopmesh route advertise \
            10.96.0.0/12 && hopmesh route approve cluster 10.96.0.0/12 && echo approved";
        await_output(nas, advertise, "approved");
        await_output(laptop, "curl -sS --max-time 3 http://10.96.0.80", "hello");

        // Pods would delay a shutdown until systemd gives up on them.
        nas.power_off();
    }
}
