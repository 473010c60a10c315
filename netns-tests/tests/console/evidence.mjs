// Access, DNS, services, routes and settings: concurrent edits lose nothing, and a green state has evidence.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { eventually, finish, hopmesh, lab, run, Tab } from "./browser.mjs";

const DENY = 'default = "deny"\n';
const rule = (to) => `\n[[allow]]\nfrom = ["everyone"]\nto = ["${to}"]\n`;
const signed = (on = "desk") => hopmesh(on, "policy show").documents["access.toml"];

const tab = await Tab.open("desk");
const { page } = tab;
const type = (text) => tab.fill({ "Text of access.toml": text });

await refuseSecondAlias();
await editNameServers();
await showHealth();
await showOfflineService();
await showLimitsOfExit();
await showChoiceOfExits();
await approveExit();
await changeSettings();
await refuseEditOfSameRule();
await keepComments();
await undoAfterPartition();
await followPolicyInAnswer();
await showDenials();
await finish();

// The other admin signs, and this one gets the version.
async function signElsewhere(text) {
  await eventually(() => assert.equal(signed("deputy"), signed()));
  hopmesh("deputy", "policy set -", text);
  await eventually(() => assert.equal(signed(), text));
}

// Cuts a machine off until the work is done.
async function whileCutOff(machine, work) {
  const table = "add table inet cut; add chain inet cut out { type filter hook output priority 0; policy drop; }";
  run(machine, ["nft", table]);
  await work();
  run(machine, ["nft", "delete table inet cut"]);
}

async function refuseSecondAlias() {
  hopmesh("desk", "dns add docs CNAME office");
  hopmesh("desk", `dns add selector-of-mail TXT ${"k".repeat(400)}`);
  await tab.follow("DNS");
  await tab.press("Add a record");
  await tab.fail("Add", { Name: "docs", Type: "CNAME", Value: "deputy" }, /already has the record/);
  await tab.cancel();
  assert.match(hopmesh("desk", "dns list").entries[0].value, /^office/);
  const cell = await tab.row("selector-of-mail").locator("td").first().boundingBox();
  assert(cell.width >= 200, `a long value must not squeeze the names: ${cell.width}`);
}

async function editNameServers() {
  hopmesh("desk", "dns forward everything office");
  await tab.press("Add a name server");
  await tab.fail("Save", { Domain: ".", Servers: "deputy" }, /forwarded to office/);
  await tab.cancel();
  await tab.press("Remove", tab.row("everything"));
  await tab.confirm("Remove");

  hopmesh("desk", "dns forward corp.example deputy");
  await tab.press("Edit", tab.row("corp.example"));
  await eventually(() => assert.equal(hopmesh("deputy", "dns list").entries.at(-1).name, "corp.example"));
  hopmesh("deputy", "dns forward corp.example office");
  await eventually(() => assert.equal(hopmesh("desk", "dns list").entries.at(-1).value, "office"));
  await tab.fail("Save", { Servers: "deputy desk" }, /forwarded to office/);
  await tab.cancel();
}

async function showHealth() {
  await tab.follow("Services");
  await tab.press("Publish a service");
  await tab.confirm("Publish", { Name: "snmp", Port: "161", Protocol: "UDP", "Target (optional)": "192.168.9.99:161" });
  await tab.row("snmp").getByText("Not checked").waitFor();
  await tab.press("Publish a service");
  await tab.confirm("Publish", { Name: "printer", Port: "631", "Target (optional)": "nosuch.invalid:631" });
  await tab.see("The target nosuch.invalid:631 does not work");
  await tab.row("printer").getByText("is unhealthy (").waitFor();
  await tab.inspect("services-unhealthy");
  hopmesh("desk", "services remove printer");
}

async function showOfflineService() {
  hopmesh("office", "publish scanner --port 6566 --health none");
  await tab.row("scanner").getByText("Not checked").waitFor();
  await whileCutOff("office", () => tab.row("scanner").getByText("Machine offline").waitFor());
  await tab.row("scanner").getByText("Not checked").waitFor();
  hopmesh("office", "services remove scanner");
}

async function showLimitsOfExit() {
  hopmesh("office", "exit offer");
  await tab.load("/routes", "Reachable");
  hopmesh("desk", "exit use office --only 198.51.100.0/24");
  await tab.see("only its traffic for 198.51.100.0/24", "selected", "Nothing has come from the internet");
  await tab.miss("In use");
  hopmesh("desk", "exit use office --except 203.0.113.0/24 --allow-lan");
  await tab.see("Traffic for 203.0.113.0/24 bypasses the exit");
  hopmesh("desk", "exit use none");
}

async function showChoiceOfExits() {
  hopmesh("deputy", "exit offer");
  await tab.row("deputy").waitFor();
  hopmesh("desk", "exit use office deputy --allow-lan");
  await tab.row("office").getByText("selected").waitFor();
  await tab.row("deputy").getByText("standby").waitFor();
  hopmesh("desk", "exit use auto --allow-lan");
  await tab.see("It chooses the fastest exit automatically");
  hopmesh("desk", "exit use none");
  hopmesh("deputy", "exit remove");
}

async function approveExit() {
  hopmesh("desk", "exit approval required");
  await tab.press("Offer this machine");
  await tab.confirm("Offer");
  await tab.load("/routes", "until an admin approves it", "Not approved");
  assert.equal(await page.getByRole("button", { name: "Use", exact: true }).count(), 0);
  hopmesh("desk", "exit remove");
  await tab.load("/", "Waiting for approval: the exit office");
  await tab.follow("Review routes");
  await tab.press("Approve", tab.row("office"));
  await tab.confirm("Approve");
  await tab.see("Reachable");
}

async function changeSettings() {
  const { config } = lab.machines.desk;
  const list = '[addresses]\nadvertise = [\n  "203.0.113.9:4000", # home line\n  # "203.0.113.10:4000",\n]\n';
  writeFileSync(config, readFileSync(config, "utf8") + list);
  await tab.load("/settings", "203.0.113.9:4000");
  await tab.press("Change Public address");
  await tab.fail("Save", { "Public address": "203.0.113.11" }, /port/);
  assert.doesNotMatch(await page.getByRole("dialog").getByRole("alert").innerText(), /\["/);
  await tab.confirm("Save", { "Public address": "203.0.113.9:4000, 203.0.113.11:4000" });
  assert.match(readFileSync(config, "utf8"), /4000", # home line\n\s+# "203.0.113.10:4000"/);
  hopmesh("desk", "unset addresses.advertise");

  await tab.press("Change Own certificates");
  await tab.confirm("Save", { "Own certificates": "/no such/fullchain.pem" });
  await page.locator("#toast .warning", { hasText: "/no such/fullchain.pem" }).waitFor();
  hopmesh("desk", "unset https.certificates");
}

async function refuseEditOfSameRule() {
  await signElsewhere(DENY + rule("node:office"));
  await tab.load("/access", "node:office");
  await type(`${DENY}\n[allow]\nfrom = ["everyone"]\n`);
  await tab.see("[[allow]]");
  await page.getByLabel("Preview").getByRole("alert").getByText("[[allow]]").waitFor();

  await type(DENY + rule("node:office tcp/22"));
  await tab.press("Review and sign");
  await page.getByRole("dialog").getByText("Lost").waitFor();
  await signElsewhere(DENY + rule("node:office tcp/8080"));
  await tab.submit("Sign and apply");
  await tab.see("That did not work", "Replace it with my text");
  assert.equal(signed(), DENY + rule("node:office tcp/8080"));
  await tab.press("Discard");
  await tab.confirm("Discard");
}

async function keepComments() {
  const first = signed();
  await tab.load("/access", "tcp/8080");
  await type(first + rule("node:deputy tcp/443"));
  await tab.press("Review and sign");
  await page.getByRole("dialog").getByText("Gained").waitFor();
  await signElsewhere(`# Ask Ana\n${first}\n# Off until March: tcp/25\n`);
  await tab.submit("Sign and apply");
  await tab.see("Nothing was signed");
  await tab.confirm("Sign and apply");
  await eventually(() => assert.match(signed(), /tcp\/443/));
  assert.match(signed(), /# Ask Ana[^]*# Off until March/);

  await signElsewhere(signed().replace("Ask Ana", "Ask Ben"));
  await tab.follow("History");
  await tab.press("Undo", tab.row("tcp/443"));
  await tab.confirm("Sign and apply");
  assert.doesNotMatch(signed(), /tcp\/443/);
  assert.match(signed(), /# Ask Ben[^]*# Off until March/);
}

async function undoAfterPartition() {
  const before = signed();
  await eventually(() => assert.equal(signed("deputy"), before));
  await whileCutOff("deputy", () => {
    hopmesh("desk", "policy set -", before + rule("node:desk tcp/1"));
    hopmesh("deputy", "policy set -", before + rule("node:deputy tcp/2"));
  });
  await eventually(() => assert.match(signed(), /tcp\/2"/));
  const merged = signed();
  hopmesh("desk", "policy set -", merged + rule("node:office udp/3"));
  await tab.press("Undo", tab.row("udp/3"));
  await tab.confirm("Sign and apply");
  assert.equal(signed(), merged);
}

async function followPolicyInAnswer() {
  await tab.follow("Who reaches what");
  await tab.fill({ From: "desk", To: "office", "Port (optional)": "8080" });
  await tab.press("Check");
  const answer = page.getByLabel("Check one connection").getByRole("status");
  await answer.getByText("Allowed", { exact: true }).waitFor();
  assert.equal((await answer.innerText()).match(/line \d/g).length, 1);
  hopmesh("desk", "policy set -", DENY);
  await answer.getByText("Denied", { exact: true }).waitFor();
}

async function showDenials() {
  hopmesh("office", "route advertise 192.168.9.0/24");
  hopmesh("desk", "route approve office 192.168.9.0/24");
  await tab.load("/dns", "the access policy does not let this machine");
  await tab.load("/routes", "The access policy allows this machine nothing there", "reach the internet through office");
  assert.equal(await page.getByRole("button", { name: "Use", exact: true }).count(), 0);
  await tab.inspect("routes-denied");
  hopmesh("desk", "exit use office --allow-lan");
  await tab.load("/", "reach the internet through office");
}
