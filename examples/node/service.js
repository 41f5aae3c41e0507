// An instance of the service "web", which is listed for as long as it runs: node service.js ID
const { randomUUID } = require("node:crypto");
const { createServer } = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const { events, send } = require("./cluster.js");

const id = process.argv[2];
if (!id) throw new Error("usage: node service.js ID");

let session; // with it, `stop` leaves a newer program with the same id alone
const server = createServer((_, response) => response.end(`hello from ${id}`));
server.listen(0, "127.0.0.1", async () => {
  const { address, port } = Object(server.address());
  const instance = { address, port, run: randomUUID() };
  for await (const [event, data] of events("POST", `/api/v1/services/web/${id}/hold`, instance)) {
    if (event === "registered") session = data.session;
    console.log(event, JSON.stringify(data));
  }
});

async function stop() {
  if (!session) process.exit();
  const path = `/api/v1/services/web/${id}`;
  await send("POST", `${path}/state?session=${session}`, { state: "draining" });
  await sleep(1000); // until callers have the new list
  await Promise.race([new Promise((done) => server.close(done)), sleep(5000)]);
  await send("DELETE", `${path}?session=${session}`);
  process.exit();
}
process.once("SIGTERM", stop).once("SIGINT", stop);
