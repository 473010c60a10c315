// The forms of the section "Administration".

const splitTags = (text) => text.split(/[\s,]+/).filter(Boolean);
const joinTags = (tags) => tags.join(", ") || "none";
const selectOf = (form) => byId(form).querySelector("select");
const chosen = (form) => selectOf(form).selectedOptions[0].text;

// Enables the forms that this tab may use, and updates their choices.
function updateForms(state) {
  const { node, peers, guests } = state.status;
  const isAdmin = node.roles.includes("admin");
  byId("no-key").hidden = Boolean(actionKey);
  for (const note of document.querySelectorAll(".admins-only")) note.hidden = isAdmin;
  for (const part of document.querySelectorAll("[data-needs]")) {
    part.disabled = !actionKey || (part.dataset.needs === "admin" && !isAdmin);
  }
  const members = peers.filter((peer) => peer.state !== "revoked").sort((a, b) => a.name.localeCompare(b.name));
  const describe = ({ name, host, addresses }) => `${name}${host ? `@${host}` : ""} (${addresses[0]})`;
  writeChoices("revoke", members.map((peer) => [describe(peer), peer.id]), "There are no other machines");
  writeChoices("tag", [node, ...members, ...guests].map((machine) => [describe(machine), machine.addresses[0]]));
  const waiting = state.routes.flatMap(({ prefix, routers }) => routers
    .filter((router) => router.is_advertised && !router.is_approved)
    .map((router) => [`${prefix} via ${router.node}`, `${router.id} ${prefix}`]));
  writeChoices("approve", waiting, "No route is waiting for approval");
}

// Choices are [text, value]. An update keeps the user's choice, and never replaces it with another one.
function writeChoices(form, choices, none) {
  const select = selectOf(form);
  const written = JSON.stringify(choices);
  if (select.dataset.written === written) return;
  select.dataset.written = written;
  const options = choices.map(([text, value]) => new Option(text, value, false, value === select.value));
  select.replaceChildren(new Option(choices.length ? "Choose …" : none, ""), ...options);
}

// Handles a form that changes something. `prepare` turns its values into the question and the action.
function onChange(form, verb, prepare) {
  onSubmit(form, async (values) => {
    const { question, lines, action } = await prepare(values);
    if (!await showDialog(question, { lines }, verb)) return;
    const report = await send(action);
    byId(form).reset();
    await showDialog("Done", report);
  });
}

onChange("invite", "Create invite", ({ name, tags }) => ({
  question: `Invite ${name || "a machine"}?`,
  lines: ["The first machine that uses the invite within one hour becomes a member.", `Tags: ${joinTags(splitTags(tags))}.`],
  action: { invite: { name: name || null, tags: splitTags(tags) } },
}));

onChange("guest", "Add", ({ name, full_tunnel }) => ({
  question: `Add ${name} as a guest?`,
  lines: [`It will reach the network${full_tunnel ? " and the internet" : ""} through this machine, with the WireGuard app.`],
  action: { add_guest: { name, full_tunnel: Boolean(full_tunnel) } },
}));

onChange("tag", "Replace tags", async ({ machine, tags }) => {
  const question = `Replace the tags of ${chosen("tag")}?`;
  const current = await send({ read_tags: { address: machine } });
  return {
    question,
    lines: [`Current tags: ${joinTags(current.tags)}.`, `New tags: ${joinTags(splitTags(tags))}.`],
    action: { tag: { machine, tags: splitTags(tags) } },
  };
});

onChange("publish", "Publish", ({ name, port, protocol, to }) => ({
  question: `Publish ${name}?`,
  lines: [`Other machines will find it at ${protocol} port ${port} of this machine${to ? `, which proxies it to ${to}` : ""}.`],
  action: { publish: { name, port: Number(port), is_udp: protocol === "UDP", to: to || null } },
}));

onChange("approve", "Approve", ({ route }) => {
  const [node, prefix] = route.split(" ");
  return {
    question: `Approve ${chosen("approve")}?`,
    lines: ["Machines will send their traffic for this subnet to that router."],
    action: { approve: { node, prefix } },
  };
});

onChange("revoke", "Revoke", ({ node }) => ({
  question: `Revoke ${chosen("revoke")}?`,
  lines: ["This removes the machine from the network. You cannot undo it.", `Its ID is ${node}.`],
  action: { revoke: { node } },
}));
