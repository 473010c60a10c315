//! The names and backends of an Ingress, and what the node's proxy cannot do.

use serde_json::{Value, json};
use work_model::{Cluster, Content, Kind};

use crate::memory::{Memory, key, with_cluster};

const INGRESSES: &str = "apis/networking.k8s.io/v1/namespaces/default/ingresses";

fn backend(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

/// A rule with paths of the type `Prefix`, each with its service.
fn rule(host: &str, paths: &[(&str, &str)]) -> Value {
    let path = |(path, service): &(&str, &str)| {
        let backend = backend(service);
        json!({"path": path, "pathType": "Prefix", "backend": backend})
    };
    json!({"host": host, "http": {"paths": paths.iter().map(path).collect::<Value>()}})
}

fn ingress(spec: Value) -> Value {
    json!({"metadata": {"name": "shop"}, "spec": spec})
}

/// The stored sites of an Ingress, as `HOST NAME SERVICE:PORT`.
fn sites(cluster: &Memory, name: &str) -> Vec<String> {
    let Content::Ingress(sites) = cluster.manifest(Kind::Ingress, name).content else {
        unreachable!()
    };
    let mut lines = vec![];
    for (host, site) in sites {
        let (service, port) = (site.backend.service, site.backend.port);
        lines.push(format!("{host} {} {service}:{port}", site.name));
    }
    lines
}

async fn refusal(cluster: &Memory, object: Value) -> String {
    let (code, reply) = cluster.send("POST", INGRESSES, object).await;
    assert_eq!(code, 400, "{reply}");
    reply["message"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn only_an_annotation_switches_identity_headers_on() {
    with_cluster(async |cluster| {
        for (name, annotations) in [
            ("off", json!({})),
            ("on", json!({"hopmesh/identity-headers": "true"})),
        ] {
            let metadata = json!({"name": name, "annotations": annotations});
            let spec = json!({"rules": [rule("", &[("/", "web")])]});
            cluster
                .ok(
                    "POST",
                    INGRESSES,
                    json!({"metadata": metadata, "spec": spec}),
                )
                .await;
            let Content::Ingress(sites) = cluster.manifest(Kind::Ingress, name).content else {
                unreachable!()
            };
            assert_eq!(sites[""].names_callers, name == "on");
        }
    })
    .await;
}

#[tokio::test]
async fn each_host_gets_a_name_on_the_mesh() {
    with_cluster(async |cluster| {
        let namespace = json!({"metadata": {"name": "lab"}});
        cluster.ok("POST", "api/v1/namespaces", namespace).await;
        let rules = [
            rule("", &[("/", "web")]),
            rule("app.example.com", &[("/", "web"), ("/api", "web")]),
            rule("app.example.org", &[("/", "web")]),
            rule("wiki.home.internal", &[("/", "docs")]),
        ];
        let path = INGRESSES.replace("default", "lab");
        let object = ingress(json!({"rules": rules}));
        let shown = cluster.ok("POST", &path, object.clone()).await;

        let expected = [
            " shop-ingress--lab web--lab:80",
            "app.example.com app-ingress--lab web--lab:80",
            "app.example.org app-ingress--lab web--lab:80",
            "wiki.home.internal wiki docs--lab:80",
        ];
        assert_eq!(sites(cluster, "shop--lab"), expected);
        assert_eq!(shown["spec"], object["spec"]);
        let names = ["app-ingress--lab", "shop-ingress--lab", "wiki"];
        let addresses = names.map(|name| json!({"hostname": format!("{name}.home.internal")}));
        assert_eq!(shown["status"]["loadBalancer"]["ingress"], json!(addresses));

        let change = json!({"spec": {"rules": null, "defaultBackend": backend("other")}});
        let path = format!("{path}/shop");
        cluster.ok(crate::MERGE, &path, change).await;
        let expected = [" shop-ingress--lab other--lab:80"];
        assert_eq!(sites(cluster, "shop--lab"), expected);
    })
    .await;
}

#[tokio::test]
async fn warnings_name_the_url_and_the_fields_without_effect() {
    with_cluster(async |cluster| {
        let mut object = ingress(json!({
            "ingressClassName": "nginx",
            "tls": [{"hosts": ["app.example.com"], "secretName": "tls"}],
            "rules": [rule("app.example.com", &[("/", "web")])],
        }));
        object["metadata"]["annotations"] =
            json!({"cert-manager.io/issuer": "ca", "meta.helm.sh/release-name": "shop"});

        let warnings = cluster.warnings(INGRESSES, &object).await;
        let expected = [
            "https://app-ingress.home.internal",
            "the annotation cert-manager.io/issuer has no effect",
            "spec.ingressClassName has no effect",
            "spec.tls has no effect",
        ];
        assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
        for text in expected {
            assert!(warnings.concat().contains(text), "{warnings:?}");
        }
        assert!(warnings[0].contains("hopmesh dns add app.example.com CNAME app-ingress"));
    })
    .await;
}

#[tokio::test]
async fn routes_that_need_more_than_one_target_are_refused() {
    with_cluster(async |cluster| {
        let split = rule("a.example", &[("/", "web"), ("/api", "api")]);
        let partial = rule("a.example", &[("/api", "api")]);
        let whole = |host, service| rule(host, &[("/", service)]);
        for (spec, text) in [
            (json!({"rules": [split]}), "give each backend its own host"),
            (
                json!({"rules": [partial], "defaultBackend": backend("web")}),
                "give each backend its own host",
            ),
            (json!({"rules": [partial]}), "limit a.example to the path"),
            (
                json!({"rules": [whole("a.example", "web"), whole("a.test", "api")]}),
                "would get the name a-ingress",
            ),
            (json!({"rules": [whole("*.example", "web")]}), "wildcard"),
            (json!({}), "needs a path with a backend"),
            (
                json!({"defaultBackend": {"resource": {"name": "bucket"}}}),
                "does not support spec.defaultBackend.resource",
            ),
        ] {
            let message = refusal(cluster, ingress(spec)).await;
            assert!(message.contains(text), "{message}");
        }
    })
    .await;
}

#[tokio::test]
async fn annotations_that_restrict_access_are_refused() {
    with_cluster(async |cluster| {
        for name in [
            "alb.ingress.kubernetes.io/inbound-cidrs",
            "haproxy.org/allow-list",
            "konghq.com/plugins",
            "nginx.ingress.kubernetes.io/auth-url",
            "nginx.ingress.kubernetes.io/server-snippet",
            "nginx.ingress.kubernetes.io/whitelist-source-range",
            "traefik.ingress.kubernetes.io/router.middlewares",
        ] {
            let mut object = ingress(json!({"defaultBackend": backend("web")}));
            object["metadata"]["annotations"] = json!({name: "x"});
            let message = refusal(cluster, object).await;
            assert!(message.contains("may restrict access"), "{message}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_member_cannot_disguise_a_backend() {
    with_cluster(async |cluster| {
        let honest = ingress(json!({"rules": [rule("a.example", &[("/", "web")])]}));
        cluster.ok("POST", INGRESSES, honest).await;
        let mut manifest = cluster.manifest(Kind::Ingress, "shop");
        let Content::Ingress(sites) = &mut manifest.content else {
            unreachable!()
        };
        sites.get_mut("a.example").unwrap().backend.service = "bank".into();
        let shop = key(Kind::Ingress, "shop");
        cluster.put(&shop, Some(manifest)).await.unwrap();

        let shown = cluster.get(&format!("{INGRESSES}/shop")).await;
        let expected = rule("a.example", &[("/", "bank")]);
        assert_eq!(shown["spec"]["rules"], json!([expected]));
    })
    .await;
}
