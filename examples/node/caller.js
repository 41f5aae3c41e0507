// Follows the service "web", and calls one of its instances every second: node caller.js
const { isIPv6 } = require("node:net");
const { events } = require("./cluster.js");

let endpoints = [];
let revision = 0;
const join = ({ address, port }) => `${isIPv6(address) ? `[${address}]` : address}:${port}`;

async function follow() {
  for await (const [event, data] of events("GET", "/api/v1/endpoints/web")) {
    if (event !== "endpoints") continue;
    if (data.stale && data.revision <= revision) continue;
    revision = data.revision;
    endpoints = data.endpoints.map(join);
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
