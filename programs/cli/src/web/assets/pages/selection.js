// The changes to several machines at once.
// @ts-check

import { html, useEffect } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act, useActions, view } from "../server.js";
import { abridged, count, words } from "../text.js";
import { ask } from "../ui/dialog.js";
import { ActionButton } from "../ui/elements.js";
import { Field } from "../ui/form.js";
import { revokeAll } from "./machine-actions.js";

/** @typedef {{ id?: string, ipv6: string, label: string, roles: string[], is_self: boolean }} Machine */
/** @typedef {Map<string, Machine>} Selected The keys are IPv6 addresses. */
/** @typedef {(change: (old: Selected) => Selected) => void} SetSelected */

/** @param {{ selected: Selected, setSelected: SetSelected }} props */
export function SelectionActions({ selected, setSelected }) {
  const machines = [...selected.values()];
  const clear = () => setSelected(() => new Map());
  // The node is asked about the machine that is the hardest to revoke.
  const hardest = machines.find((it) => it.is_self) ?? machines.find((it) => it.roles.includes("admin")) ?? machines[0];
  const actions = useActions(hardest.ipv6);
  useDeselectionOfRemoved(selected, setSelected);
  return html`
    <div class="actions selection" role="group" aria-label="Selected machines">
      <span>${count(machines.length, "machine")} selected</span>
      <button onClick=${() => changeTags(machines, clear)}>Edit tags</button>
      <${ActionButton} action=${actions.revoke} text="Revoke" class="destructive" onClick=${() => revoke(machines, clear)} />
      <button class="plain" onClick=${clear}>Clear</button>
    </div>`;
}

// Selected machines may be on other pages of the list, so it asks for each when the number of machines changes.
/**
 * @param {Selected} selected
 * @param {SetSelected} setSelected
 */
function useDeselectionOfRemoved(selected, setSelected) {
  /** @param {string} ipv6 */
  const deselect = (ipv6) => setSelected((old) => new Map([...old].filter(([key]) => key !== ipv6)));
  const check = async () => {
    for (const ipv6 of selected.keys()) {
      if (!(await view(`machines/${ipv6}`)).machine) deselect(ipv6);
    }
  };
  // The frame of the console reports a daemon that does not answer.
  useEffect(/** @returns {void} */ () => void check().catch(() => {}), [useNetwork().summary.total]);
}

/**
 * @param {Machine[]} machines
 * @param {() => void} onDone
 */
function changeTags(machines, onDone) {
  const [machine, ...further_machines] = machines.map(({ id, ipv6 }) => id ?? ipv6);
  ask({
    title: `Tags of ${count(machines.length, "machine")}`,
    text: `This changes ${abridged(machines.map(({ label }) => label))}. The access policy uses tags.`,
    content: html`
      <${Field} label="Add" name="add" hint="Separated by commas." />
      <${Field} label="Remove" name="remove" />`,
    verb: "Save",
    submit: async ({ add = "", remove = "" }) => {
      const reply = await act("change_tags", { machine, further_machines, add: words(add), remove: words(remove) });
      onDone();
      return reply;
    },
    done: "Saved the tags",
  });
}

// The question names every machine, because some may be on other pages of the list.
/**
 * @param {Machine[]} machines
 * @param {() => void} onDone
 */
function revoke(machines, onDone) {
  const names = machines.map(({ label }) => label).join(", ");
  ask({
    title: `Revoke ${count(machines.length, "machine")}?`,
    text: `These lose all access to the network, and so do their guests: ${names}. Their open invites are cancelled.`,
    verb: "Revoke",
    isDangerous: true,
    submit: async () => {
      const reply = await revokeAll(machines.map(({ id, ipv6 }) => id ?? ipv6));
      onDone();
      return reply;
    },
    done: "Revoked the machines",
  });
}
