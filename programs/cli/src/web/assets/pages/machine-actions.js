// The changes to one machine. Requests name it by its ID or IPv6 address, because its name may change during a dialog.

import { html } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { navigate } from "../router.js";
import { act, useActions } from "../server.js";
import { differences } from "../text.js";
import { ask } from "../ui/dialog.js";
import { ActionButton } from "../ui/elements.js";
import { Field, NAME } from "../ui/form.js";

// Buttons for the changes that the daemon lists for this machine.
export function MachineActions({ machine }) {
  const { status } = useNetwork();
  const actions = useActions(machine.ipv6);
  const button = (name, text, change, style) =>
    html`<${ActionButton} action=${actions[name]} text=${text} class=${style} onClick=${() => change(machine, status)} />`;
  return html`
    ${button("rename", "Rename", rename)}
    ${button("assign", "Assign address", assign)}
    ${button("tag", "Edit tags", tag)}
    ${button("assign-user", "Change user", changeUser)}
    ${button("promote", "Promote", promote)}
    ${button("demote", "Demote", demote)}
    ${button("revoke", "Revoke", revoke, "destructive")}`;
}

function rename(machine) {
  ask({
    title: `Rename ${machine.name}`,
    text: machine.isGuest ? "Its tunnel keeps working." : "The old name keeps working for 30 days.",
    content: html`<${Field} label="Name" name="name" defaultValue=${machine.name} required ...${NAME} />`,
    verb: "Rename",
    submit: ({ name }) => act("rename", { name, node: machine.is_self ? null : (machine.id ?? machine.ipv6) }),
    done: `Renamed ${machine.name}`,
  });
}

function assign(machine, status) {
  ask({
    title: `Assign an address to ${machine.name}`,
    text: "Connections to its old address end.",
    content: html`
      <${Field} label="IPv4 address" name="address" defaultValue=${machine.addresses[0]} required
        hint="A free address in ${status.network.ipv4_range}." />`,
    verb: "Assign",
    submit: ({ address }) => act("assign", { node: machine.id, address }),
    done: `Assigned the address to ${machine.name}`,
  });
}

function tag(machine) {
  ask({
    title: `Tags of ${machine.label}`,
    text: "The access policy uses tags, so this can change what the machine reaches.",
    content: html`<${Field} label="Tags" name="tags" defaultValue=${machine.tags.join(", ")} hint="Separated by commas." />`,
    verb: "Save",
    submit: ({ tags = "" }) =>
      act("change_tags", { machine: machine.id ?? machine.ipv6, ...differences(machine.tags, tags) }),
    done: `Saved the tags of ${machine.name}`,
  });
}

function changeUser(machine) {
  ask({
    title: `User of ${machine.label}`,
    text: "The machine gets that user's access, and is suspended and removed with the user.",
    content: html`<${Field} label="User" name="user" defaultValue=${machine.user} hint="Empty for none." ...${NAME} />`,
    verb: "Save",
    submit: ({ user }) => act("assign_user", { machine: machine.id ?? machine.ipv6, user }),
    done: `Saved the user of ${machine.name}`,
  });
}

function promote(machine) {
  ask({
    title: `Make ${machine.name} an admin?`,
    text: "An admin can invite and revoke machines, and change the access policy.",
    verb: "Promote",
    submit: () => act("promote", { node: machine.id }),
    done: `${machine.name} is now an admin`,
  });
}

function demote(machine) {
  ask({
    title: `Make ${machine.name} a member?`,
    text: "Its decisions so far stay in force, and the machines that it has admitted stay.",
    verb: "Demote",
    submit: () => act("demote", { node: machine.id }),
    done: `${machine.name} is now a member`,
  });
}

// Revokes all of these machines, or none.
export async function revokeAll(selectors) {
  const { machines, warning } = await act("revoke_machines", { machines: selectors });
  const warningsOf = ({ node, kept_members, warnings }) => {
    const added = `${node} has added ${kept_members.join(", ")}. If ${node} was stolen, revoke those devices too.`;
    return kept_members.length > 0 ? [added, ...warnings] : warnings;
  };
  return { warning, warnings: machines.flatMap(warningsOf) };
}

function outlookOf({ isGuest, roles }) {
  if (isGuest) return "This cannot be undone: to return, it needs a new QR code.";
  if (roles.includes("public")) return "While the network is open, it can join again with new keys.";
  return "Only `hopmesh approve` undoes this.";
}

function revoke(machine) {
  const guests = machine.guests.length > 0 ? `, and so do its guests (${machine.guests.join(", ")})` : "";
  ask({
    title: `Revoke ${machine.label}?`,
    text: `It loses all access to the network${guests}. Its open invites are cancelled. ${outlookOf(machine)}`,
    verb: "Revoke",
    isDangerous: true,
    submit: async () => {
      const reply = await revokeAll([machine.id ?? machine.ipv6]);
      navigate("/machines");
      return reply;
    },
    done: `Revoked ${machine.name}`,
  });
}
