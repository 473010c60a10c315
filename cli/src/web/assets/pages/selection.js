// The changes to several machines at once.

import { html } from "/vendor/libraries.js";
import { act, view } from "../server.js";
import { abridged, count, words } from "../text.js";
import { ask } from "../ui/dialog.js";
import { Field } from "../ui/form.js";
import { revocationWarnings } from "./machine-actions.js";

// `selected` maps IPv6 addresses to machines. `setSelected` takes a function of that map.
export function SelectionActions({ selected, setSelected }) {
  const machines = [...selected.values()];
  const deselect = ({ ipv6 }) => setSelected((old) => new Map([...old].filter(([key]) => key !== ipv6)));
  return html`
    <div class="actions selection" role="group" aria-label="Selected machines">
      <span>${count(machines.length, "machine")} selected</span>
      <button onClick=${() => changeTags(machines, deselect)}>Edit tags</button>
      <button class="destructive" onClick=${() => revoke(machines, deselect)}>Revoke</button>
      <button class="plain" onClick=${() => setSelected(() => new Map())}>Clear</button>
    </div>`;
}

function changeTags(machines, deselect) {
  const change = async (machine, added, removed) => {
    const latest = (await view(`machines/${machine.ipv6}`)).machine ?? machine;
    const tags = [...new Set([...latest.tags, ...added])].filter((tag) => !removed.includes(tag));
    return act("tag", { machine: machine.id ?? machine.ipv6, tags });
  };
  ask({
    title: `Tags of ${count(machines.length, "machine")}`,
    text: `This changes ${abridged(machines.map(({ label }) => label))}. The access policy uses tags.`,
    content: html`
      <${Field} label="Add" name="added" hint="Separated by commas." />
      <${Field} label="Remove" name="removed" />`,
    verb: "Save",
    submit: ({ added = "", removed = "" }) =>
      forEach(machines, deselect, (machine) => change(machine, words(added), words(removed))),
    done: "Saved the tags",
  });
}

// The question names every machine, because some may be on other pages of the list.
function revoke(machines, deselect) {
  const names = machines.map(({ label }) => label).join(", ");
  const change = async (machine) => {
    const reply = await act("revoke", { node: machine.id ?? machine.ipv6 });
    return { warnings: revocationWarnings(reply) };
  };
  ask({
    title: `Revoke ${count(machines.length, "machine")}?`,
    text: `These lose all access to the network, and so do their guests: ${names}. Their open invites are cancelled.`,
    verb: "Revoke",
    isDangerous: true,
    // A guest is gone as soon as its host is.
    submit: () =>
      forEach(
        machines.toSorted((one, other) => other.isGuest - one.isGuest),
        deselect,
        change,
      ),
    done: "Revoked the machines",
  });
}

// A machine whose change fails stays selected, and the others go on.
async function forEach(machines, deselect, change) {
  const warnings = new Set();
  for (const machine of machines) {
    try {
      const reply = await change(machine);
      reply.warnings.forEach((warning) => warnings.add(warning));
      deselect(machine);
    } catch (error) {
      warnings.add(`Not ${machine.label}: ${error.message}`);
    }
  }
  return { warnings: [...warnings] };
}
