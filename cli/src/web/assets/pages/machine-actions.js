// The changes to one machine. Requests name it by its ID or IPv6 address, because its name may change during a dialog.

import { html } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { navigate } from "../router.js";
import { act, view } from "../server.js";
import { words } from "../text.js";
import { ask } from "../ui/dialog.js";
import { Field, NAME } from "../ui/form.js";

// Buttons for the changes that this machine may make. The daemon has the last word.
export function MachineActions({ machine }) {
  const { isAdmin, hasRootKey, status } = useNetwork();
  const isNode = !machine.isGuest;
  const role = machine.roles[0];
  // Only the root key renames, moves or revokes an admin.
  const maySign = role === "admin" ? hasRootKey : isAdmin;
  const isInvited = !machine.roles.includes("public");
  const isOurGuest = machine.host === status.node.name;
  const mayRename = isNode ? isInvited && (maySign || machine.is_self) : isOurGuest;
  const mayRevoke = !machine.is_self && (maySign || isOurGuest);
  const button = (text, change) => html`<button onClick=${() => change(machine, status)}>${text}</button>`;
  return html`
    ${mayRename && button("Rename", rename)}
    ${isNode && isInvited && maySign && button("Assign address", assign)}
    ${isInvited && isAdmin && !machine.user && button("Edit tags", tag)}
    ${isInvited && isAdmin && machine.tags.length === 0 && button("Change user", changeUser)}
    ${hasRootKey && isInvited && role === "member" && button("Promote", promote)}
    ${hasRootKey && role === "admin" && !machine.has_root_key && button("Demote", demote)}
    ${mayRevoke && html`<button class="destructive" onClick=${() => revoke(machine)}>Revoke</button>`}`;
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
    submit: async ({ tags = "" }) => {
      // Apply only the user's changes, because another admin may have made some meanwhile.
      const latest = (await view(`machines/${machine.ipv6}`)).machine;
      const typed = words(tags);
      const kept = (latest ?? machine).tags.filter((tag) => typed.includes(tag) || !machine.tags.includes(tag));
      const added = typed.filter((tag) => !machine.tags.includes(tag) && !kept.includes(tag));
      return act("tag", { machine: machine.id ?? machine.ipv6, tags: [...kept, ...added] });
    },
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

export function revocationWarnings({ node, kept_members, warnings }) {
  const added = `${node} has added ${kept_members.join(", ")}. If ${node} was stolen, revoke those devices too.`;
  return kept_members.length > 0 ? [added, ...warnings] : warnings;
}

function revoke(machine) {
  const outlook = machine.roles.includes("public")
    ? "While the network is open, it can join again with new keys."
    : "Only `hopmesh approve` undoes this.";
  const guests = machine.guests.length > 0 ? `, and so do its guests (${machine.guests.join(", ")})` : "";
  ask({
    title: `Revoke ${machine.label}?`,
    text: `It loses all access to the network${guests}. Its open invites are cancelled. ${outlook}`,
    verb: "Revoke",
    isDangerous: true,
    submit: async () => {
      const reply = await act("revoke", { node: machine.id ?? machine.ipv6 });
      navigate("/machines");
      return { warnings: revocationWarnings(reply) };
    },
    done: `Revoked ${machine.name}`,
  });
}
