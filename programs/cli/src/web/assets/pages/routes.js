// Routes to subnets. exits.js has the other part of this page.

import { html } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act, useActions, useView } from "../server.js";
import { ask } from "../ui/dialog.js";
import { Card, Copy, Loaded, MachineLink, Page, State } from "../ui/elements.js";
import { Field } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";
import { Exits } from "./exits.js";

export function Routes() {
  const { status, canChange } = useNetwork();
  const { offer } = useActions();
  const canOffer = canChange && offer?.is_permitted;
  const button = canOffer && html`<button onClick=${() => advertise(status.node)}>Advertise a subnet</button>`;
  return html`
    <${Page} title="Routes" lead="Reach devices that do not run Hopmesh, and the internet, through a member.">
      <${Card} title="Subnets" lead="A machine advertises its subnet, and an admin approves it." actions=${button}>
        <${Loaded} from=${useView("routes")}>
          ${({ routes }) => html`<${RouteTable} rows=${routersOf(routes)} empty="No machine advertises a subnet." />`}
        <//>
      <//>
      <${Loaded} from=${useView("exits")}>${(reply) => html`<${Exits} ...${reply} canOffer=${canOffer} />`}<//>
    <//>`;
}

export function routersOf(routes) {
  return routes.flatMap((route) => route.routers.map((router) => ({ ...router, route })));
}

export const isWaiting = (router) => !router.is_approved && !router.is_declined;

export function RouteTable({ rows, empty }) {
  const network = useNetwork();
  const { canAdminister, canChange, status } = network;
  const buttons = (it) => html`
    ${canAdminister && !it.is_approved && html`<button class="primary" onClick=${() => approve(it)}>Approve</button>`}
    ${canAdminister && isWaiting(it) && html`<button onClick=${() => decline(it)}>Decline</button>`}
    ${canAdminister && it.is_approved && html`<button onClick=${() => reject(it)}>Remove approval</button>`}
    ${it.id === status.node.id && it.is_advertised && html`<button onClick=${() => withdraw(it)}>Remove</button>`}`;
  const columns = [
    {
      title: "Subnet",
      cell: (it) =>
        html`<${Copy} text=${it.route.prefix} />${it.behind && html`<small>Translated to ${it.behind}</small>`}`,
    },
    { title: "Router", cell: (it) => html`<${MachineLink} name=${it.node} />` },
    { title: "State", cell: (it) => html`<${State} ...${routerState(it, network)} />` },
    canChange && actionColumn(buttons),
  ];
  return html`<${Table} columns=${columns} rows=${rows} id=${(it) => it.route.prefix + it.id} empty=${empty} />`;
}

function routerState({ id, node, route, is_approved, is_declined, is_advertised, problem }, { status, offline }) {
  if (is_declined) return { text: "Declined" };
  if (!is_approved) return { tone: "warning", text: "Needs approval" };
  if (offline.has(id)) return { tone: "bad", text: "Offline" };
  if (!is_advertised) return { text: "Approved, but not advertised", detail: route.reason };
  if (problem) return { tone: "bad", text: "Cannot forward", detail: problem };
  if (route.is_denied)
    return { tone: "warning", text: "Denied", detail: "The access policy allows this machine nothing there." };
  if (route.state === "rejected") return { tone: "warning", text: "Not used by this machine", detail: route.reason };
  if (id === status.node.id || route.via === node) return { tone: "good", text: "Active" };
  return { text: "Standby", detail: route.reason };
}

function advertise(own) {
  ask({
    title: `Advertise a subnet behind ${own.name}`,
    text: "When the route is approved, members reach the subnet's devices through this machine.",
    content: html`<${Field} label="Subnet" name="prefix" placeholder="192.168.1.0/24" required />`,
    verb: "Advertise",
    submit: ({ prefix }) => act("advertise_route", { prefix, must_be_new: true }),
    done: "Advertised the subnet",
  });
}

function approve({ id, node, route: { prefix } }) {
  ask({
    title: `Approve ${prefix} via ${node}?`,
    text: `Members then send their packets for this subnet to ${node}.`,
    verb: "Approve",
    submit: () => act("approve_route", { node: id, prefix }),
    done: "Approved the route",
  });
}

function decline({ id, node, route: { prefix } }) {
  ask({
    title: `Decline ${prefix} via ${node}?`,
    text: "The route then no longer waits for an admin. You can still approve it later.",
    verb: "Decline",
    submit: () => act("reject_route", { node: id, prefix }),
    done: "Declined the route",
  });
}

function reject({ id, node, route: { prefix } }) {
  ask({
    title: `Remove the approval of ${prefix} via ${node}?`,
    text: `Members then no longer reach this subnet through ${node}.`,
    verb: "Remove",
    isDangerous: true,
    submit: () => act("reject_route", { node: id, prefix }),
    done: "Removed the approval",
  });
}

function withdraw({ route: { prefix } }) {
  ask({
    title: `Remove ${prefix}?`,
    text: "Members then no longer reach this subnet through this machine.",
    verb: "Remove",
    isDangerous: true,
    submit: () => act("withdraw_route", { prefix }),
    done: "Removed the route",
  });
}
