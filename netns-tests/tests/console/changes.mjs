// Changes of machines, users and invites: a refused one changes nothing, and an impossible one is not offered.

import assert from "node:assert/strict";
import { eventually, finish, hopmesh, Tab, tell } from "./browser.mjs";

const machine = (name) => hopmesh("desk", "machines").machines.find((it) => it.name === name);
const groupsOf = (name) => hopmesh("desk", "user list").users.find((it) => it.name === name).groups;

hopmesh("desk", "policy set -", 'default = "allow"');
for (const [user, device] of Object.entries({ ana: "laptop", diana: "tower" })) {
  hopmesh("desk", `user add ${user} --group ops --no-invite`);
  hopmesh("desk", `user assign ${user} ${device}`);
}
const tab = await Tab.open("desk");
const { page } = tab;

await editUser();
await showOwnDevices();
await changeSelection();
await keepAddressesWhole();
await describeInvite();
await forgetDeadSecrets();
await revokePhone();
await pauseUpdates();
const ana = await Tab.open("laptop");
await inviteAsUser();
await explainSuspension();
await revokeWaitingMachine();
await explainRevokedMachine();
await reportStoppedNode();
await finish();

async function editUser() {
  await tab.follow("Users");
  await tab.press("Edit", tab.row("diana"));
  await tab.fail("Save", { Groups: "dev_team" }, /_/);
  assert.deepEqual(groupsOf("diana"), ["ops"]);
  await tab.confirm("Save", { Groups: "ops, dev" });
  assert.deepEqual(groupsOf("diana"), ["dev", "ops"]);
}

async function showOwnDevices() {
  await tab.follow("laptop");
  await tab.row("laptop").waitFor();
  assert.equal(await page.locator("tbody tr").count(), 1);
}

async function changeSelection() {
  await tab.load("/machines", "tower");
  await tab.fill({ "Select desk": true, "Select nas": true, "Select tower": true });
  assert.equal(await page.getByRole("button", { name: "Revoke" }).count(), 0, "a machine cannot revoke itself");
  await tab.press("Edit tags");
  await tab.fail("Save", { Add: "Web" }, /diana/);
  assert.deepEqual([machine("desk").tags, machine("nas").tags], [[], []]);
  await tab.cancel();

  await tab.fill({ "Select tower": true });
  await tab.press("Edit tags");
  await tab.fail("Save", { Add: "web_1" }, /_/);
  await tab.confirm("Save", { Add: "Web" });
  assert.deepEqual(machine("nas").tags, ["web"]);
  await tab.fill({ "Select desk": true, "Select nas": true });
  await tab.press("Edit tags");
  await tab.fail("Save", { Remove: "tag:web" }, /:/);
  await tab.confirm("Save", { Remove: "Web" });
  assert.deepEqual([machine("desk").tags, machine("nas").tags], [[], []]);

  hopmesh("desk", "guest add gone");
  await tab.fill({ "Select gone@desk": true });
  await tab.see("1 machine selected");
  hopmesh("desk", "revoke gone");
  await tab.miss("selected");
}

async function keepAddressesWhole() {
  hopmesh("desk", "rename tower workstation-of-diana1");
  hopmesh("desk", "tag nas production database monitoring");
  await tab.see("workstation-of-diana1", "monitoring");
  await assertSingleLines('td[data-title="Address"] button, td .badge');
  await tab.inspect("machines-crowded");
}

async function assertSingleLines(selector) {
  const heights = await page.locator(selector).evaluateAll((all) => all.map((it) => it.offsetHeight));
  assert(heights.length > 0 && Math.max(...heights) < 32, `${selector}: ${heights}`);
}

async function describeInvite() {
  await tab.load("/add", "Create an invite");
  await tab.activate(page.getByText("More options"));
  await tab.fill({ "Reserved services": "mail" });
  await tab.press("Create invite");
  await tab.see("It reserves the services mail");
  await tab.confirm("Create invite");
  const { id } = hopmesh("desk", "invite list").invites.find(({ services }) => services.length > 0);
  await tab.see(`Invite ${id.slice(0, 8)}`, "service:mail");
}

async function forgetDeadSecrets() {
  await tab.follow("Users");
  await tab.press("Add a user");
  await tab.confirm("Add", { Name: "carl" });
  await tab.see("Invite for carl");
  hopmesh("desk", "user remove carl");
  await tab.miss("Invite for carl");

  await tab.load("/add/phone", "Show QR code");
  await tab.fill({ Name: "brief" });
  await tab.press("Show QR code");
  await tab.confirm("Add");
  await tab.see("Waiting for brief");
  hopmesh("desk", "revoke brief");
  await tab.miss("Waiting for brief");
}

async function revokePhone() {
  hopmesh("desk", "guest add phone");
  hopmesh("desk", "tag phone kiosk");
  await tab.load("/machines/phone.desk", "Tags or services refer to the name phone");
  assert(await page.getByRole("button", { name: "Rename" }).isDisabled());
  await tab.press("Revoke");
  await tab.see("This cannot be undone");
  await tab.confirm("Revoke");
  await tab.load("/log", /guest phone/);
}

async function pauseUpdates() {
  await tab.load("/", "No problems");
  await tab.press("Pause updates");
  await tab.see("Updates are paused");
  await tab.miss("No problems");
  await tab.press("Resume updates");
}

async function inviteAsUser() {
  await ana.load("/add", "The new machine belongs to you");
  await ana.press("Create invite");
  await ana.confirm("Create invite");
  await ana.see("sudo hopmesh join", "user:ana");
}

async function explainSuspension() {
  hopmesh("desk", "user suspend ana");
  await eventually(async () =>
    assert.match(await page.locator(".map a", { hasText: "laptop" }).innerText(), /Suspended/),
  );
  await ana.load("/", /Direct paths\s+0\s/);
  await ana.load("/add/phone", /cannot add a phone: .*blocked/);
  for (const [name, verb] of Object.entries({ laptop: "Rename", nas: "Ping" })) {
    await ana.load(`/machines/${name}`, "is blocked");
    assert(await ana.page.getByRole("button", { name: verb }).isDisabled());
  }
  hopmesh("desk", "user resume ana");
}

async function revokeWaitingMachine() {
  tell("let a stranger join");
  await tab.press("Revoke stranger");
  await tab.confirm("Revoke");
  await tab.miss("Approve stranger");
}

async function explainRevokedMachine() {
  const revoked = await Tab.open("nas");
  hopmesh("desk", "revoke nas");
  await revoked.load("/add/phone", /cannot add a phone: .*revoked/);
  await revoked.page.close();
}

async function reportStoppedNode() {
  await tab.load("/machines", "laptop");
  await tab.fill({ "Select laptop": true });
  await tab.press("Revoke");
  tell("stop the daemon");
  await tab.see("This page is out of date", /sudo hopmesh .*up starts it/);
  await tab.fail("Revoke", {}, /is not running/);
  await tab.miss("Revoked the machines");
  await tab.cancel();
  await tab.follow("laptop");
  await tab.miss("Loading");

  await ana.load("/machines/laptop", "This needs an admin's machine, and none is online");
  await ana.load("/add/phone", "needs an admin's machine");
}
