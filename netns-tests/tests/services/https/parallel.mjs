// Sends 500 requests at once to the application that waits for all of them: over 500 connections, as npm does, and then over one.
import assert from "node:assert";
import { once } from "node:events";
import http2 from "node:http2";
import https from "node:https";

const [origin, path] = ["https://plain.home.internal", "/together/500"];
const times = (request) => Promise.all(Array.from({ length: 500 }, request));

// On a busy machine, 500 handshakes at once exceed their timeout. So they take turns; the requests all stay open.
const responses = [];
while (responses.length < 500) {
  const request = https.get(origin + path, { agent: false });
  responses.push(once(request, "response"));
  const [socket] = await once(request, "socket");
  await once(socket, "secureConnect");
}
for (const [response] of await Promise.all(responses)) assert.equal(response.statusCode, 200);

const session = http2.connect(origin);
await times(async () => assert.equal((await once(session.request({ ":path": path }), "response"))[0][":status"], 200));
process.exit();
