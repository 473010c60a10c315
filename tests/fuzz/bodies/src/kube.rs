//! Requests for the Kubernetes API of `hopmesh-work`. The first byte selects the parser.

const POD: &str = r#"o{"kind":"Pod","spec":{"securityContext":{"fsGroup":1},"containers":[{"name":"a","image":"a:1",
"args":["$(A)$$"],"env":[{"name":"A","valueFrom":{"fieldRef":{"fieldPath":"metadata.labels['a']"}}},
{"name":"B","valueFrom":{"resourceFieldRef":{"resource":"limits.cpu","divisor":"1m"}}}],
"ports":[{"name":"p","containerPort":80}],"livenessProbe":{"httpGet":{"port":"p"}},"resources":{"limits":{"memory":"1.5Gi"}},
"volumeMounts":[{"name":"v","mountPath":"/v","subPath":"a"}]}],
"volumes":[{"name":"v","secret":{"secretName":"s","items":[{"key":"k","path":"a/b"}]}}]}}"#;
const DEPLOYMENT: &str = r#"o{"kind":"Deployment","spec":{"strategy":{"rollingUpdate":{"maxSurge":"10%"}},
"selector":{"matchExpressions":[{"key":"a","operator":"Exists"}]},
"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"a","image":"/a"}]}}}}"#;
const CRON_JOB: &str = r#"o{"kind":"CronJob","spec":{"schedule":"@daily","jobTemplate":{"spec":{"template":{"spec":
{"restartPolicy":"Never","containers":[{"name":"a","image":"a"}]}}}}}}"#;
const SERVICE: &str = r#"o{"kind":"Service","spec":{"type":"NodePort","selector":{"a":"b"},
"ports":[{"port":80,"targetPort":"p","nodePort":30000}]}}"#;
const STRATEGIC: &str = r#"p[{"env":[{"name":"a"},{"name":"b"}],"c":{"d":1}},
{"env":[{"name":"a","$patch":"delete"}],"$setElementOrder/env":[{"name":"b"}],"c":{"$retainKeys":["e"],"e":2}}]"#;
const OPERATIONS: &str = r#"p[{"a":[1]},[{"op":"copy","from":"/a","path":"/a/0"}]]"#;
/// A ConfigMap in the envelope of protobuf.
const PROTOBUF: &[u8] = b"b\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\x12\x08\x12\x06\x0a\x01a\x12\x01b";
/// A ping, a stream with the header `a: b` in an uncompressed block, and its data.
const SPDY: &[u8] = b"f\x80\x03\0\x06\0\0\0\x04\0\0\0\x01\x80\x03\0\x01\0\0\0\x23\0\0\0\x01\0\0\0\0\0\0\x78\xf9\xe3\xc6\xa7\xc2\0\x0e\0\xf1\xff\0\0\0\x01\0\0\0\x01a\0\0\0\x01b\0\0\0\x01\x01\0\0\x01x";

pub(crate) fn seeds() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    vec![
        ("kube", "pod", POD.into()),
        ("kube", "deployment", DEPLOYMENT.into()),
        ("kube", "cron-job", CRON_JOB.into()),
        ("kube", "service", SERVICE.into()),
        (
            "kube",
            "refused-node-port",
            SERVICE.replace("30000", "22").into(),
        ),
        ("kube", "strategic-patch", STRATEGIC.into()),
        ("kube", "json-patch", OPERATIONS.into()),
        ("kube", "selector", "sa=b,c!=d,e in (f, g),!h".into()),
        ("kube", "protobuf", PROTOBUF.into()),
        ("kube", "spdy", SPDY.into()),
    ]
}
