// Uses the services of node-consul; see test_service_clients.py.
const assert = require("assert");
const Consul = require("consul");

const [host, port] = process.env.CONSUL_HTTP_ADDR.split(":");
const consul = new Consul({ host, port });
let stopping = false;
process.stdin.on("end", () => (stopping = true)).resume();

async function main() {
  const { service, check } = consul.agent;
  const tags = ["secure=false"];
  await service.register({ name: "Order_Service", id: "h:1", port: 81, tags, check: { ttl: "60s" } });
  await service.maintenance({ id: "h:1", enable: true, reason: "why" });
  await service.maintenance({ id: "h:1", enable: false });
  assert.deepEqual((await service.list())["h:1"].Tags, tags);
  assert.equal((await consul.catalog.service.nodes("order_service"))[0].ServicePort, 81);
  while (!stopping) {
    try {
      await check.pass("service:h:1");
      const found = await consul.health.service({ service: "order_service", passing: true });
      console.log(String(found.length));
    } catch (error) {
      if (error.statusCode && error.statusCode < 500) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  await service.deregister("h:1");
}

main().then(() => process.exit(0));
