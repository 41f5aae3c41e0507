// An instance of the service "web", which is listed for as long as it runs: node service.js ID
const { randomUUID } = require("node:crypto");
const { createServer } = require("node:http");
const { responses } = require("./cluster.js");

const id = process.argv[2];
if (!id) throw new Error("usage: node service.js ID");

const server = createServer((_, response) => response.end(`hello from ${id}`));
server.listen(0, "127.0.0.1", async () => {
  const { address, port } = Object(server.address());
  const request = { instance: { service: "web", id, address, port }, run: randomUUID() };
  let shown;
  for await (const { listing, state, note } of responses("Hold", request)) {
    const line = `${listing.toLowerCase()} ${state} ${note}`;
    if (line !== shown) console.log(line); // the last response is repeated as a ping
    shown = line;
  }
});
