// An instance of the service "web", which is listed for as long as it runs: node service.js ID
const { randomUUID } = require("node:crypto");
const { createServer } = require("node:http");
const { events } = require("./cluster.js");

const id = process.argv[2];
if (!id) throw new Error("usage: node service.js ID");

const server = createServer((_, response) => response.end(`hello from ${id}`));
server.listen(0, "127.0.0.1", async () => {
  const { address, port } = Object(server.address());
  const instance = { address, port, run: randomUUID() };
  for await (const [event, data] of events("POST", `/api/v1/services/web/${id}/hold`, instance)) {
    console.log(event, JSON.stringify(data));
  }
});
