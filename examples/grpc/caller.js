// Follows the service "web", and calls one of its instances every second: node caller.js
const { isIPv6 } = require("node:net");
const { responses } = require("./cluster.js");

let endpoints = [];
let revision = 0;
const join = ({ address, port }) => `${isIPv6(address) ? `[${address}]` : address}:${port}`;

async function follow() {
  for await (const response of responses("Follow", { service: "web", allowStale: true })) {
    if (!response.service) continue; // a heartbeat
    if (response.stale && Number(response.revision) <= revision) continue;
    revision = Number(response.revision);
    endpoints = response.endpoints.map(join);
    console.log("endpoints:", ...endpoints);
  }
}

follow();
setInterval(() => {
  const endpoint = endpoints[Math.floor(Math.random() * endpoints.length)];
  if (!endpoint) return;
  fetch(`http://${endpoint}`, { signal: AbortSignal.timeout(1000) })
    .then((response) => response.text())
    .then(console.log, (error) => console.error(endpoint, String(error)));
}, 1000);
