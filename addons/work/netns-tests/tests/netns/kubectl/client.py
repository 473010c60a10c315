"""Lists, watches and executes with Kubernetes' client, which checks each reply against the API's types."""

from kubernetes import client, config, stream, watch

config.load_kube_config()
core = client.CoreV1Api()
apps = client.AppsV1Api()

print([node.metadata.name for node in core.list_node().items])
print([service.metadata.name for service in core.list_service_for_all_namespaces().items])
print([deployment.status.ready_replicas for deployment in apps.list_namespaced_deployment("default").items])
print(len(apps.list_namespaced_replica_set("default").items), "revisions")
[pod] = core.list_namespaced_pod("default", label_selector="app.kubernetes.io/name=demo").items
print(pod.metadata.name, pod.status.phase, pod.status.container_statuses[0].ready)
[subset] = core.read_namespaced_endpoints("demo", "default").subsets
print(subset.addresses[0].target_ref.name, subset.ports[0].port)

version = core.list_namespaced_config_map("default").metadata.resource_version
core.create_namespaced_config_map("default", client.V1ConfigMap(metadata=client.V1ObjectMeta(name="note")))
core.delete_namespaced_config_map("note", "default")
events = watch.Watch().stream(core.list_namespaced_config_map, "default", resource_version=version)
for _, event in zip(range(2), events):
    print(event["type"], event["object"].metadata.name)

command = ["sh", "-c", "read word; echo got $word; exit 3"]
process = stream.stream(
    core.connect_get_namespaced_pod_exec, pod.metadata.name, "default",
    command=command, stdin=True, stdout=True, stderr=True, _preload_content=False,
)
process.write_stdin("input\n")
process.run_forever()
print(process.read_stdout().strip(), process.returncode)
