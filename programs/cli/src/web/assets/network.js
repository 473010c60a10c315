// The state that all pages share: the status of this node, and a summary of all machines.

import { createContext, Monitor, Smartphone, useContext } from "/vendor/libraries.js";
import { useView } from "./server.js";
import { delay, duration } from "./text.js";

export const Network = createContext();
export const useNetwork = () => useContext(Network);

// How this machine reaches another. Each machine's `reach` is one of these keys, or `self`.
export const REACHES = {
  direct: "Direct",
  relayed: "Relayed",
  guest: "Through a host",
  idle: "Not connected",
  offline: "Offline",
  blocked: "Suspended",
};

// Combines the status and the summary of web/machines.rs. In a large network, `machines` has only this machine, the
// admins, the connected ones and a few more. `offline` has the IDs of routers and exits.
export function describeNetwork(status, summary) {
  const machines = summary.machines.map(describeMachine);
  const offline = new Set(summary.offline_routers);
  const isAdmin = status.node.roles.includes("admin") && !status.is_revoked;
  // A desktop user may only choose an exit.
  const canChange = !status.is_viewer;
  const canAdminister = isAdmin && canChange;
  const hasRootKey = machines.some((machine) => machine.is_self && machine.has_root_key);
  const domain = status.dns?.domain ?? `${status.network.name}.internal`;
  return { status, summary, machines, offline, domain, isAdmin, canChange, canAdminister, hasRootKey };
}

// Keeps the machine with this name or IPv6 address up to date. It is undefined while it loads, and null if there is none.
export function useMachine(name) {
  const machine = useView(`machines/${name}`).data?.machine;
  return machine && describeMachine(machine);
}

export function describePresence(machine) {
  if (machine.is_suspended) return "Suspended";
  if (machine.is_online) return "Online";
  if (machine.last_seen_s !== null) return `Seen ${duration(machine.last_seen_s)} ago`;
  return machine.is_online === null ? "Unknown" : "Not seen yet";
}

// Example: `Via gateway · 24 ms`.
export function describePath({ reach, peer, host }) {
  if (reach === "self") return "This machine";
  if (reach === "blocked") return REACHES[reach];
  if (host) return `Guest of ${host}`;
  if (reach === "idle" || reach === "offline") return REACHES[reach];
  const { kind, hops, rtt_ms } = peer.path;
  const way = { direct: "Direct", stream: "Direct, TCP", via: `Via ${hops.join(", ") || "a relay"}` }[kind];
  return rtt_ms === null ? way : `${way} · ${delay(rtt_ms)}`;
}

export function describeMachine(machine) {
  const isGuest = machine.roles.includes("guest");
  // Guests of different hosts can have the same name.
  const uniqueName = isGuest ? `${machine.name}.${machine.host}` : machine.name;
  return {
    ...machine,
    isGuest,
    uniqueName,
    label: isGuest ? `${machine.name}@${machine.host}` : machine.name,
    url: `/machines/${uniqueName}`,
    // Unlike its name, its IPv4 address and its keys, this address never changes.
    ipv6: machine.addresses.at(-1),
    icon: isGuest ? Smartphone : Monitor,
  };
}
