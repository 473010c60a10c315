// A changed name, a changed address and a void revocation: the first page shows each, with a button that settles it.

import assert from "node:assert/strict";
import { eventually, finish, hopmesh, Tab } from "./browser.mjs";

const problem = (code) => hopmesh("desk", "status").problem_details.find((it) => it.code === code);
const awaitEnd = (code) => eventually(() => assert.equal(problem(code), undefined));

const tab = await Tab.open("desk");
await tab.see("were given the name web", "were given the address", "revoked stolen");
await tab.inspect("overview-setbacks");

for (const code of ["name-changed", "address-changed"]) {
  // If one machine has lost both, one approval settles both.
  const machine = problem(code)?.fields.machine;
  if (!machine) continue;
  await tab.press(`Approve ${machine}`);
  await tab.confirm("Approve");
  await awaitEnd(code);
}

await tab.press("Dismiss the decision");
await tab.confirm("Dismiss");
await awaitEnd("removal-void");
await finish();
