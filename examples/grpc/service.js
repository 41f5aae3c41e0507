// An instance of the service "web", which is listed for as long as it runs: node service.js ID
const { randomUUID } = require("node:crypto");
const { createServer } = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const { responses, send } = require("./cluster.js");

const id = process.argv[2];
if (!id) throw new Error("usage: node service.js ID");

let session; // with it, `stop` leaves a newer program with the same id alone
const server = createServer((_, response) => response.end(`hello from ${id}`));
server.listen(0, "127.0.0.1", async () => {
  const { address, port } = Object(server.address());
  const request = { instance: { service: "web", id, address, port }, run: randomUUID() };
  let shown;
  for await (const response of responses("Hold", request)) {
    const { listing, state, note } = response;
    session = response.session;
    const line = `${listing.toLowerCase()} ${state} ${note}`;
    if (line !== shown) console.log(line); // the last response is repeated as a ping
    shown = line;
  }
});

async function stop() {
  if (!session) process.exit();
  const own = { service: "web", id, session };
  await send("SetState", { ...own, state: "STATE_DRAINING" });
  await sleep(1000); // until callers have the new list
  await Promise.race([new Promise((done) => server.close(done)), sleep(5000)]);
  await send("Deregister", own);
  process.exit();
}
process.once("SIGTERM", stop).once("SIGINT", stop);
