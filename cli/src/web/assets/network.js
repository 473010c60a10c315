// The state that all pages share: the status of this node, and all machines with their paths.

import { createContext, Monitor, Smartphone, useContext } from "/vendor/libraries.js";
import { hasKey } from "./server.js";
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
};

// Combines the replies of `Status` and `Machines.List`.
export function describeNetwork(status, listed) {
  const peers = new Map(status.peers.map((peer) => [peer.id, peer]));
  const machines = listed.map((machine) => describeMachine(machine, peers.get(machine.id)));
  const offline = new Set(machines.filter(({ reach }) => reach === "offline").map(({ id }) => id));
  const isAdmin = status.node.roles.includes("admin") && !status.is_revoked;
  const canAdminister = isAdmin && hasKey;
  // Public members of an open network have no guests or routes of their own.
  const canOffer = hasKey && !status.is_revoked && !status.node.roles.includes("public");
  const hasRootKey = machines.some((machine) => machine.is_self && machine.has_root_key);
  const domain = status.dns?.domain ?? `${status.network.name}.internal`;
  return { status, machines, offline, domain, isAdmin, canAdminister, canOffer, hasRootKey };
}

export function describePresence(machine) {
  if (machine.is_online) return "Online";
  if (machine.last_seen_s !== null) return `Seen ${duration(machine.last_seen_s)} ago`;
  return machine.is_online === null ? "Unknown" : "Not seen yet";
}

// Example: `Via gateway · 24 ms`.
export function describePath({ reach, peer, host }) {
  if (reach === "self") return "This machine";
  if (host) return `Guest of ${host}`;
  if (reach === "idle" || reach === "offline") return REACHES[reach];
  const { kind, hops, rtt_ms } = peer.path;
  const way = { direct: "Direct", stream: "Direct, TCP", via: `Via ${hops.join(", ") || "a relay"}` }[kind];
  return rtt_ms === null ? way : `${way} · ${delay(rtt_ms)}`;
}

function describeMachine(machine, peer) {
  const isGuest = machine.roles.includes("guest");
  // Guests of different hosts can have the same name.
  const uniqueName = isGuest ? `${machine.name}.${machine.host}` : machine.name;
  return {
    ...machine,
    peer,
    isGuest,
    uniqueName,
    label: isGuest ? `${machine.name}@${machine.host}` : machine.name,
    url: `/machines/${uniqueName}`,
    // Unlike its name, its IPv4 address and its keys, this address never changes.
    ipv6: machine.addresses.at(-1),
    icon: isGuest ? Smartphone : Monitor,
    reach: reachOf(machine, peer),
  };
}

function reachOf(machine, peer) {
  if (machine.is_self) return "self";
  const kind = peer?.state === "connected" && peer.path?.kind;
  if (kind === "direct" || kind === "stream") return "direct";
  if (kind === "via") return "relayed";
  if (machine.is_online === false) return "offline";
  return machine.host ? "guest" : "idle";
}
