// Exits to the internet: the one that this machine uses, and its own offer.
// @ts-check

import { html } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act } from "../server.js";
import { ask } from "../ui/dialog.js";
import { Badges, Card, MachineLink, Notice, State } from "../ui/elements.js";
import { Field } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";

/**
 * @typedef {object} Exit
 * @property {string} id
 * @property {string} node
 * @property {string} state
 * @property {string} [problem]
 * @property {boolean} ipv4
 * @property {boolean} ipv6
 * @property {boolean} is_selected
 * @property {boolean} is_standby
 * @property {boolean} is_in_use
 * @property {string[]} only
 * @property {string[]} except
 */
/** @typedef {{ exits: Exit[], is_exit: boolean, needs_approval: boolean, allow_lan: boolean, is_automatic: boolean }} ExitList */
/** @typedef {{ node: { id: string, name: string }, is_userspace: boolean, allow_lan: boolean }} Status */

const NEEDS_APPROVAL = "Nobody can use this machine as an exit until an admin approves it.";

/** @param {ExitList & { canOffer: boolean }} props */
export function Exits({ canOffer, ...listed }) {
  const { exits, is_exit, needs_approval } = listed;
  const { status, canAdminister, offline } = useNetwork();
  const own = status.node.name;
  /** @param {Pick<Exit, "id" | "node">} exit */
  const approval = (exit) =>
    canAdminister && html`<button class="primary" onClick=${() => approve(exit)}>Approve</button>`;
  /** @param {Exit} exit */
  const buttons = (exit) => html`
    ${exit.state === "not-approved" && approval(exit)}
    ${exit.is_selected && html`<button onClick=${stopUsingExit}>Stop using</button>`}
    ${!exit.is_selected && stateOf(exit, offline).tone !== "bad" && html`<button onClick=${() => selectExit(exit, status)}>Use</button>`}`;
  /** @type {{ title?: string, cell: (exit: Exit) => unknown }[]} */
  const columns = [
    { title: "Exit", cell: (it) => html`<${MachineLink} name=${it.node} />` },
    {
      title: "Forwards",
      cell: (it) => html`<${Badges} of=${[it.ipv4 && "IPv4", it.ipv6 && "IPv6"].filter(Boolean)} />`,
    },
    { title: "State", cell: (it) => html`<${State} ...${stateOf(it, offline)} />` },
    actionColumn(buttons),
  ];
  const offer = is_exit
    ? html`<button onClick=${() => withdrawExit(own)}>Stop being an exit</button>`
    : html`<button onClick=${() => offerExit(own)}>Offer this machine</button>`;
  return html`
    <${Card} title="Exits" lead=${describeChoice(listed, status)} actions=${canOffer && offer}>
      ${needs_approval && html`<${Notice} tone="warning" text=${NEEDS_APPROVAL}>${approval({ id: status.node.id, node: own })}<//>`}
      <${Table} columns=${columns} rows=${exits} id=${(/** @type {Exit} */ { id }) => id} empty="No other machine is an exit." />
    <//>`;
}

// Example: `laptop sends its traffic for example.org to office.`
/**
 * @param {ExitList} list
 * @param {Status} status
 */
function describeChoice({ exits, allow_lan, is_automatic }, { node, is_userspace }) {
  const sender = is_userspace ? `The proxy of ${node.name}` : node.name;
  const selected = exits.find((exit) => exit.is_selected);
  if (!selected) return is_automatic ? `${sender} waits for an exit.` : `${sender} reaches the internet directly.`;
  const { only, except } = selected;
  const sentences = [
    `${sender} sends ${only.length > 0 ? `only its traffic for ${only.join(", ")}` : "its internet traffic"} to ${selected.node}.`,
    except.length > 0 && `Traffic for ${except.join(", ")} bypasses the exit.`,
    allow_lan && "Its local network stays reachable.",
    is_automatic && "It chooses the fastest exit automatically.",
  ];
  return sentences.filter(Boolean).join(" ");
}

/**
 * @param {Exit} exit
 * @param {Set<string>} offline
 */
function stateOf({ id, state, problem, is_selected, is_standby, is_in_use }, offline) {
  const role = (is_selected && ", selected") || (is_standby && ", standby") || "";
  if (problem) return { tone: "bad", text: `Cannot be used${role}`, detail: problem };
  if (is_in_use) return { tone: "good", text: "In use" };
  if (state === "idle")
    return offline.has(id) ? { tone: "bad", text: `Offline${role}` } : { text: `Not connected${role}` };
  if (state !== "reachable") return { tone: "bad", text: state.replaceAll("-", " ") + role };
  const detail = is_selected && "Nothing has come from the internet through it in the last two minutes.";
  return { text: `Reachable${role}`, detail };
}

/** @param {Pick<Exit, "id" | "node">} exit */
function approve({ id, node }) {
  ask({
    title: `Approve ${node} as an exit?`,
    text: "It can then read and change the unencrypted internet traffic of the members that use it.",
    verb: "Approve",
    submit: () => act("approve_exit", { node: id }),
    done: `Approved ${node} as an exit`,
  });
}

/**
 * @param {Exit} exit
 * @param {Status} status
 */
function selectExit({ id, node }, status) {
  const traffic = status.is_userspace
    ? "The internet traffic of the proxy"
    : `All internet traffic of ${status.node.name}`;
  ask({
    title: `Use ${node} as the exit?`,
    text: `${traffic} then goes through it. While it is unreachable, that traffic is blocked.`,
    content: html`
      <${Field} label="Keep the local network reachable" name="allow_lan" type="checkbox" defaultChecked=${status.allow_lan} />
      <${Field} label="Force" name="force" type="checkbox"
        hint="Even if that cuts connections from outside the mesh, such as an SSH tunnel to this console." />`,
    verb: "Use exit",
    submit: (values) => act("select_exit", { ...values, node: id }),
    done: `Selected ${node} as the exit`,
  });
}

function stopUsingExit() {
  ask({
    title: "Stop using the exit?",
    text: "This machine then reaches the internet directly, with its own address.",
    verb: "Stop using",
    submit: () => act("select_exit"),
    done: "No exit is in use",
  });
}

/** @param {string} own */
function offerExit(own) {
  ask({
    title: `Make ${own} an exit?`,
    text: "Members can then use the internet with this machine's address, as far as the access policy allows.",
    verb: "Offer",
    submit: async () => ({ warning: (await act("offer_exit")).needs_approval && NEEDS_APPROVAL }),
    done: `Offered ${own} as an exit`,
  });
}

/** @param {string} own */
function withdrawExit(own) {
  ask({
    title: "Stop being an exit?",
    text: `Machines that use ${own} have no internet access until they choose another exit, or none.`,
    verb: "Stop",
    isDangerous: true,
    submit: () => act("offer_exit", { withdraw: true }),
    done: `${own} is no longer an exit`,
  });
}
