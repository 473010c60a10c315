// An admin's tasks, in a network that begins with one machine. Each effect is checked outside the console.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { eventually, finish, hopmesh, lab, run, Tab, tell } from "./browser.mjs";

const tab = await Tab.open("desk");
const { page } = tab;
const machine = (name, on = "nas") => hopmesh(on, "machines").machines.find((it) => it.name === name);
const desk = machine("desk", "desk").addresses[0];
const connect = () => run("nas", ["timeout", "3", "bash", "-c", `exec 3<>/dev/tcp/${desk}/8080`]);
const dig = (name) => run("nas", ["dig", "+short", `@${hopmesh("nas", "status").node.addresses[0]}`, name]).trim();

await inviteComputer();
await addPhone();
await changeMachine();
await publishService();
await changeDns();
await approveRouteAndUseExit();
await offerRouteAndExit();
await changeSeveralMachines();
await changeSetting();
await changePolicy();
await changeRego();
await filterLog();
await reportOfflineRouter();
await revokeMachines();
await surviveRestart();
await finish();

async function inviteComputer() {
  await tab.see("Next step: add a second machine");
  await eventually(async () => {
    const { summary } = hopmesh("desk", "status").outside;
    assert(await page.getByText(summary).isVisible(), summary);
  });
  await tab.inspect("overview-new");
  await tab.follow("Add a machine");
  await tab.fill({ Name: "box", Tags: "server", "Expires after": "1 day" });
  await tab.press("Create invite");
  await tab.confirm("Create invite");
  await tab.see("sudo hopmesh join", "Waiting for a machine to join", "in 24 h");
  await tab.inspect("add-invite");
  tell("invite", await tab.copy("the invite"));
  await tab.see("box has joined");
  await eventually(() => assert.deepEqual(machine("box").tags, ["server"]));

  await tab.press("Create another invite");
  await tab.fill({ Admits: "Several machines", Number: "5" });
  await tab.activate(page.getByText("More options"));
  await tab.fill({ Ephemeral: true });
  await tab.press("Create invite");
  await tab.confirm("Create invite");
  await tab.see("0 of 5");
  await tab.press("Remove", tab.row("ephemeral"));
  await tab.confirm("Remove");
  await tab.see("This invite is cancelled");
  assert(hopmesh("desk", "invite list").invites.every((invite) => !invite.is_ephemeral));
}

async function addPhone() {
  await tab.follow("Phone");
  await tab.fill({ Name: "phone" });
  await tab.press("Show QR code");
  await tab.confirm("Add");
  // The only copy of the key must survive a visit to another page.
  await tab.follow("Computer");
  await tab.follow("Phone");
  await tab.see("Waiting for phone to connect");
  await tab.inspect("add-phone-code");
  const path = `${lab.folder}/code.png`;
  await page.getByRole("img", { name: "QR code" }).screenshot({ path });
  tell("scanned", run("desk", ["zbarimg", "--quiet", "--raw", "-Sdisable", "-Sqrcode.enable", path]));
  await tab.see("phone has connected");
  await tab.follow("Show");
  await tab.press("Rename");
  await tab.confirm("Rename", { Name: "tablet" });
  await page.waitForURL("/machines/tablet.desk");
  await tab.follow("Add");
  await tab.follow("Phone");
  await tab.see("Show QR code");
}

async function changeMachine() {
  await tab.follow("Machines");
  assert.equal(await tab.copy(desk), desk);
  assert.equal(dig(await tab.copy("the name of desk")), desk);
  await tab.follow("box");
  await tab.press("Rename");
  await tab.submit("Rename", { Name: "desk" });
  await page.getByRole("dialog").getByRole("alert").waitFor();
  assert.equal(await page.getByLabel("Name", { exact: true }).inputValue(), "desk", "an error must keep the input");
  await tab.inspect("dialog");
  await tab.confirm("Rename", { Name: "nas" });
  await page.waitForURL("/machines/nas");

  const address = desk.replace(/\d+$/, "77");
  await tab.press("Assign address");
  await tab.confirm("Assign", { "IPv4 address": address });
  await eventually(() => run("desk", ["ping", "-c1", "-W1", address]));
  await tab.press("Edit tags");
  hopmesh("desk", "tag nas server shared");
  await tab.see("shared");
  await tab.confirm("Save", { Tags: "backup, server" });
  await eventually(() => assert.deepEqual(machine("nas").tags, ["backup", "server", "shared"]));
  await tab.press("Ping");
  await tab.see("nas answered in");
  for (const [verb, role] of Object.entries({ Promote: "admin", Demote: "member" })) {
    await tab.press(verb);
    await tab.confirm(verb);
    await eventually(() => assert.equal(machine("nas").roles[0], role));
  }
  await tab.see(/[1-9][\d.]* k?B received/, /ms to [\d.]+ ms/);
}

async function publishService() {
  await tab.follow("Services");
  await tab.press("Publish a service");
  await tab.confirm("Publish", { Name: "wiki", Port: "8080" });
  await tab.see("http://wiki.home.internal:8080", "Healthy");
  await eventually(() => assert.equal(dig("wiki.home.internal"), desk));
  await tab.press("Publish a service");
  await tab.submit("Publish", { Name: "wiki", Port: "9090" });
  await tab.see("already publishes wiki");
  await page.keyboard.press("Escape");
  await tab.press("Remove");
  await tab.confirm("Remove");
  await eventually(() => assert.equal(dig("wiki.home.internal"), ""));
}

async function changeDns() {
  await tab.follow("DNS");
  await tab.press("Add a record");
  await tab.confirm("Add", { Name: "intranet", Value: desk });
  await eventually(() => assert.equal(dig("intranet.home.internal"), desk));
  await tab.press("Add a name server");
  await tab.confirm("Save", { Domain: "corp.example", Servers: "nas" });
  assert.equal(hopmesh("desk", "dns list").entries.length, 2);
  await tab.row("corp.example").waitFor();
  await tab.press("Add a name server");
  await tab.submit("Save", { Domain: "Corp.example.", Servers: "desk" });
  await tab.see("corp.example is forwarded to nas");
  await page.keyboard.press("Escape");
  for (const name of ["intranet", "corp.example"]) {
    await tab.press("Remove", tab.row(name));
    await tab.confirm("Remove");
  }
  assert.deepEqual(hopmesh("desk", "dns list").entries, []);
}

async function approveRouteAndUseExit() {
  await tab.follow("Overview");
  hopmesh("nas", "route advertise 192.168.9.0/24");
  await tab.follow("Review routes");
  await tab.press("Approve");
  await tab.confirm("Approve");
  await eventually(() => assert.match(run("desk", ["ip", "route", "get", "192.168.9.1"]), /hm-home/));
  hopmesh("nas", "exit offer");
  await tab.press("Use");
  await tab.confirm("Use exit", { "Keep the local network reachable": true });
  assert.match(run("desk", ["ip", "route", "get", "203.0.113.1"]), /hm-home/);
  await tab.press("Stop using");
  await tab.confirm("Stop using");
  assert.equal(hopmesh("desk", "status").exit, null);
}

async function offerRouteAndExit() {
  const Subnet = "192.168.200.0/24";
  const router = () => hopmesh("desk", "route list").routes.find(({ prefix }) => prefix === Subnet)?.routers[0];
  await tab.press("Advertise a subnet");
  await tab.confirm("Advertise", { Subnet });
  await tab.press("Decline", tab.row(Subnet));
  await tab.confirm("Decline");
  await tab.see("Declined");
  assert(router().is_declined);
  await tab.press("Approve", tab.row(Subnet));
  await tab.confirm("Approve");
  assert(router().is_approved && !router().is_declined);
  await tab.press("Remove approval", tab.row(Subnet));
  await tab.confirm("Remove");
  assert(!router().is_approved && router().is_declined);
  await tab.press("Advertise a subnet");
  await tab.submit("Advertise", { Subnet });
  await tab.see("already advertises");
  await page.keyboard.press("Escape");
  await tab.press("Remove", tab.row(Subnet));
  await tab.confirm("Remove");
  await eventually(() => assert.equal(router(), undefined));

  await tab.press("Offer this machine");
  await tab.confirm("Offer");
  await tab.load("/machines/desk", "It is an exit");
  await tab.follow("Routes");
  await tab.press("Stop being an exit");
  await tab.confirm("Stop");
  assert.equal(hopmesh("desk", "status").is_exit, false);
}

async function changeSeveralMachines() {
  await tab.follow("Machines");
  await tab.row("nas").getByText("exit").waitFor();
  await tab.row("nas").getByText("router").waitFor();
  for (const change of ["Add", "Remove"]) {
    await tab.fill({ "Select desk": true, "Select nas": true });
    await tab.see("2 machines selected");
    await tab.inspect("machines-selected");
    await tab.press("Edit tags");
    await tab.confirm("Save", { [change]: "both" });
    for (const name of ["desk", "nas"]) {
      await eventually(() => assert.equal(machine(name).tags.includes("both"), change === "Add"));
    }
  }
  assert.deepEqual(machine("nas").tags, ["backup", "server", "shared"]);
}

async function changeSetting() {
  await tab.follow("Settings");
  await tab.press("Change Public address");
  await tab.submit("Save", { "Public address": "no port" });
  await page.getByRole("dialog").getByRole("alert").waitFor();
  await tab.confirm("Save", { "Public address": "203.0.113.9:4000" });
  await tab.see("203.0.113.9:4000");
  await tab.inspect("settings-changed");
  assert.deepEqual(hopmesh("desk", "get addresses.advertise").value, ["203.0.113.9:4000"]);
  hopmesh("desk", "unset addresses.advertise");
}

async function changePolicy() {
  const rule = (ports) => `\n[[allow]]\nfrom = ["tag:server"]\nto = ["node:desk ${ports}"]\n`;
  const signed = () => hopmesh("desk", "policy show").documents["access.toml"];
  const type = (text) => tab.fill({ "Text of access.toml": text });
  const sign = async () => {
    await tab.press("Review and sign");
    await tab.confirm("Sign and apply");
  };
  await tab.follow("Access");
  for (const [Example, tag] of Object.entries({ Family: "parent", "Small company": "it", "Tiers of servers": "ops" })) {
    await tab.press("Examples");
    await tab.confirm("Load", { Example });
    await tab.see(`tag:${tag} matches nothing`, "Lost");
  }
  await type(`default = "deny"\n${rule("tcp/http")}`);
  await page.locator(".lines > .bad:nth-child(5)").waitFor();
  await tab.inspect("access-error");
  await type(`default = "deny"\n\n[[expect]]\nfrom = "node:nas"\nto = "node:desk"\nis = "allowed"\n`);
  await tab.press("Review and sign");
  await page.getByRole("dialog").getByText("cannot be signed").waitFor();
  assert.equal(await page.getByRole("button", { name: "Sign and apply" }).count(), 0);
  await page.keyboard.press("Escape");

  await eventually(connect);
  await type(`default = "deny"\n${rule("tcp/22")}`);
  await tab.load("/access", "not signed yet", "tcp/22", "Lost");
  await tab.inspect("access-preview");
  await sign();
  await eventually(() => assert.throws(connect));

  // Another admin signs during an edit. Both changes must survive the signature, and the other one the undo.
  await tab.see("In force", "tcp/22");
  await type(signed() + rule("tcp/8080"));
  hopmesh("desk", "policy set -", signed() + rule("udp/99"));
  await sign();
  await eventually(connect);
  await tab.follow("Who reaches what");
  await tab.see("tcp/22,8080 udp/99");
  await tab.fill({ From: "nas", To: "desk", "Port (optional)": "23" });
  await tab.press("Check");
  await tab.see("Denied");
  hopmesh("desk", "policy set -", signed() + rule("udp/77"));
  await tab.follow("History");
  await tab.press("Undo", tab.row("tcp/8080"));
  await tab.confirm("Sign and apply");
  assert.deepEqual(
    signed()
      .match(/...\/\d+/g)
      .sort(),
    ["tcp/22", "udp/77", "udp/99"],
  );
  await tab.press("Restore", tab.row("tcp/22"));
  await tab.confirm("Sign and apply");
  assert.deepEqual(signed().match(/...\/\d+/g), ["tcp/22"]);
  await tab.follow("Applied by");
  await tab.see("2 of 2 machines apply");
}

async function changeRego() {
  const set = (text) => {
    writeFileSync(`${lab.folder}/teams.rego`, text);
    hopmesh("desk", `policy set ${lab.folder}/teams.rego`);
  };
  set("package hopmesh\n");
  await tab.follow("Access");
  await tab.press("teams.rego");
  await tab.fill({ "Text of teams.rego": "package hopmesh\nallow if {" });
  await tab.see("Go to line 2");
  await tab.fill({ "Text of teams.rego": "package hopmesh\nallow := true\n" });
  // The draft must survive if another admin removes the document.
  set("");
  await tab.press("Replace it with my text");
  await tab.press("Review and sign");
  await tab.confirm("Sign and apply");
  await eventually(connect);
}

async function reportOfflineRouter() {
  hopmesh("nas", "down");
  await tab.follow("Overview");
  await tab.see("No router is online for 192.168.9.0/24");
  await tab.follow("Show routes");
  await tab.see("Offline");
}

async function filterLog() {
  await tab.follow("Log");
  await tab.see("Created the network");
  await tab.fill({ Type: "renamed", Machine: "nas", Period: "Last hour" });
  await tab.load(page.url(), "Renamed box to nas");
  assert.equal(await page.locator("tbody tr").count(), 1);
}

async function revokeMachines() {
  await tab.follow("Machines");
  for (const name of ["tablet", "nas"]) {
    await tab.follow(name);
    await tab.press("Revoke");
    await page.keyboard.press("Enter");
    await page.getByRole("dialog").waitFor({ state: "hidden" });
    assert(machine(name, "desk"), "a repeated Enter must not confirm");
    await tab.press("Revoke");
    await tab.confirm("Revoke");
    assert.equal(machine(name, "desk"), undefined);
  }
}

async function surviveRestart() {
  await tab.load("/access", "In force");
  tell("stop the daemon");
  await tab.see("This page is out of date", "is not running");
  await tab.fill({ "Text of access.toml": 'default = "deny"' });
  await page.getByLabel("Preview").getByRole("alert").waitFor();
  tell("start the daemon");
  await page.getByText("This page is out of date").waitFor({ state: "hidden" });
  await page.getByLabel("Preview").getByRole("alert").waitFor({ state: "hidden" });
}
