//! What Hopmesh lacks, with the alternatives.
//!
//! Discovery lists these kinds. Otherwise kubectl and helm would stop before their request, and
//! blame a missing CRD.

/// A kind of object that cannot be created.
pub(crate) struct Unsupported {
    /// The URL path of its API group.
    pub(crate) root: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) is_namespaced: bool,
    alternative: &'static str,
}

const EXPOSURE: &str = "use the Service's name on the mesh, an Ingress, or a NodePort";
const SCALER: &str = "set spec.replicas, or use `kubectl scale`";
pub(crate) const POLICY: &str = "write rules for work:NAME with `hopmesh policy edit` instead";
const STORAGE: &str = "a PersistentVolumeClaim alone gets a directory on a machine";
const QUOTA: &str = "set resources on the containers, and limit machines with `hopmesh work offer`";
const OPERATOR: &str = "operators cannot run here, so deploy the workloads that they would create";
const ADMISSION: &str = "apis/admissionregistration.k8s.io/v1";

pub(crate) static KINDS: [Unsupported; 13] = [
    namespaced("api/v1", "LimitRange", QUOTA),
    global("api/v1", "PersistentVolume", STORAGE),
    namespaced("api/v1", "ResourceQuota", QUOTA),
    global(ADMISSION, "MutatingWebhookConfiguration", OPERATOR),
    global(ADMISSION, "ValidatingWebhookConfiguration", OPERATOR),
    global(
        "apis/apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        OPERATOR,
    ),
    global("apis/apiregistration.k8s.io/v1", "APIService", OPERATOR),
    namespaced("apis/autoscaling/v1", "HorizontalPodAutoscaler", SCALER),
    namespaced("apis/autoscaling/v2", "HorizontalPodAutoscaler", SCALER),
    global(
        "apis/networking.k8s.io/v1",
        "IngressClass",
        "omit it, because an Ingress needs no controller",
    ),
    global(
        "apis/scheduling.k8s.io/v1",
        "PriorityClass",
        "omit it, because no pod displaces another",
    ),
    global("apis/storage.k8s.io/v1", "CSIDriver", STORAGE),
    global("apis/storage.k8s.io/v1", "StorageClass", STORAGE),
];

impl Unsupported {
    pub(crate) fn plural(&self) -> String {
        crate::resource::plural(self.kind)
    }

    pub(crate) fn message(&self) -> String {
        format!(
            "Hopmesh does not support the kind {}: {}",
            self.kind, self.alternative
        )
    }
}

/// The advice for a field that is refused.
pub(crate) fn alternative(path: &str) -> &'static str {
    match path.rsplit('.').next().unwrap_or_default() {
        "hostPath" | "nfs" | "csi" | "ephemeral" => "use a PersistentVolumeClaim or an emptyDir",
        "hostPort" | "hostNetwork" | "externalIPs" | "loadBalancerIP" => EXPOSURE,
        "privileged" | "hostPID" | "hostIPC" => "run such a program as a service of the machine",
        "serviceAccountToken" => "use automountServiceAccountToken",
        "aggregationRule" => "list the rules in the role",
        "volumeName" => STORAGE,
        "whenDeleted" | "whenScaled" => "delete volumes with `hopmesh work volumes`",
        "whenUnsatisfiable" => {
            "replicas spread anyway, and a required podAntiAffinity keeps them apart"
        }
        "from" => POLICY,
        _ => "see `kubectl explain`",
    }
}

const fn namespaced(
    root: &'static str,
    kind: &'static str,
    alternative: &'static str,
) -> Unsupported {
    Unsupported {
        root,
        kind,
        is_namespaced: true,
        alternative,
    }
}

const fn global(root: &'static str, kind: &'static str, alternative: &'static str) -> Unsupported {
    Unsupported {
        root,
        kind,
        is_namespaced: false,
        alternative,
    }
}
