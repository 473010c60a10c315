"""Prints the grants of a machine after each message of Policy.Watch. Arguments: proto folder, socket, machine."""

import sys

import grpc

protos, socket, machine = sys.argv[1:]
sys.path.append(protos)
messages, services = grpc.protos_and_services("hopmesh/v1/policy.proto")
policy = services.PolicyStub(grpc.insecure_channel(f"unix:{socket}", [("grpc.default_authority", "localhost")]))
for _ in policy.Watch(messages.WatchPolicyRequest()):
    try:
        reply = policy.Grants(messages.GrantsRequest(machine=machine))
        grants = [f"{it.action}:{it.pattern}" + (f"@{it.uid}" if it.HasField("uid") else "") for it in reply.grants]
        print(reply.addresses[0], *grants, flush=True)
    except grpc.RpcError as error:
        print(error.code().name, flush=True)
