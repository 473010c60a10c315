// Three applications that return the path, the headers and the SHA-256 of each request: HTTP/1.1 at
// port 3000, only HTTP/2 at 3001, and only TLS at 3002. `/together/N` waits for N such requests.
import { createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import http2 from "node:http2";
import https from "node:https";

const pem = readFileSync(process.argv[1]);
const waiting = [];

async function answer(request, response) {
  const hash = createHash("sha256");
  for await (const chunk of request) hash.update(chunk);
  const text = JSON.stringify([request.url, request.headers, hash.digest("hex")]);

  waiting.push(() => response.end(text));
  if (waiting.length >= (request.url.split("/together/")[1] ?? 0)) waiting.splice(0).forEach((end) => end());
}

const servers = [http.createServer(answer), http2.createServer(answer), https.createServer({ key: pem, cert: pem }, answer)];
await Promise.all(servers.map((server, number) => once(server.listen(3000 + number, "127.0.0.1", 1024), "listening")));
console.log("listening");
