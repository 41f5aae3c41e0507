// Makes every call of node-consul; see test_every_call.py. Prints the library's calls, and what became of each row.
const Consul = require("consul");

const [host, port] = String(process.env.CONSUL_HTTP_ADDR).split(":");
const c = new Consul({ host, port });
const lost = process.env.LOST_HOST;

/** The results of earlier rows. @type {Record<string, any>} */
const got = {};
const session = () => got["session.create"].ID;
const query = () => got["query.create"].ID;
const status = async () => (await c.agent.checks()).c?.Status;

/** @param {any[]} found @param {string} field @param {unknown} value */
const has = (found, field, value) => found.some((each) => each[field] === value);

/** @typedef {(call: (...given: any[]) => any) => Promise<unknown>} Row */

/** For a call without a result. @param {unknown} given @param {() => Promise<unknown>} check @returns {Row} */
const then = (given, check) => async (f) => {
  await f(given);
  return check();
};

/** @param {unknown} given @returns {Row} */
const only = (given) => then(given, async () => true);

/** For a call that Consul has removed. @param {unknown} given @returns {Row} */
const removed = (given) => async (f) => {
  const error = await f(given).catch((/** @type {unknown} */ thrown) => thrown);
  return error?.statusCode === 404;
};

/** Each row gets its call, and returns something true if the result is right. @type {Record<string, Row>} */
const ROWS = {
  "kv.set": (f) => f("app/a", "1"),
  "kv.get": async (f) => (await f("app/a")).Value === "1",
  "kv.keys": async (f) => (await f("app/")).includes("app/a"),
  "transaction.create": async (f) =>
    (await f([{ KV: { Verb: "set", Key: "b", Value: "Mg==" } }])).Results.length,
  watch: (f) =>
    new Promise((resolve, reject) => {
      const watch = f({ method: c.kv.get, options: { key: "b" } });
      watch.on("error", reject);
      watch.on("change", (/** @type {any} */ entry) => {
        if (entry.Value === "2") return c.kv.set("b", "3");
        watch.end();
        resolve(entry.Value === "3");
      });
    }),
  "kv.del": then("b", async () => !(await c.kv.get("b"))),
  "kv.delete": then("app/a", async () => !(await c.kv.get("app/a"))),
  "event.fire": (f) => f("deploy", "now"),
  "event.list": async (f) => has(await f("deploy"), "Payload", "now"),
  "agent.self": async (f) => (await f()).Config.NodeName === "db1",
  "agent.members": async (f) => has(await f(), "Name", "db1"),
  "agent.join": only("db1"),
  "agent.forceLeave": then(lost, async () => !has(await c.agent.members(), "Name", lost)),
  "agent.reload": only({}),
  "agent.service.register": only({ name: "web", port: 80, tags: ["blue"] }),
  "agent.service.list": async (f) => (await f()).web.Port === 80,
  "agent.services": async (f) => (await f()).web.Port === 80,
  "agent.check.register": only({ name: "c", ttl: "1h", serviceid: "web" }),
  "agent.check.list": async (f) => (await f()).c.ServiceID === "web",
  "agent.checks": async (f) => (await f()).c.ServiceID === "web",
  "agent.check.warn": then("c", async () => (await status()) === "warning"),
  "agent.check.fail": then("c", async () => (await status()) === "critical"),
  "agent.check.pass": then("c", async () => (await status()) === "passing"),
  "health.checks": async (f) => has(await f("web"), "CheckID", "c"),
  "agent.check.deregister": then("c", async () => !(await status())),
  "catalog.register": only({ node: "far", address: "127.0.0.9", service: { service: "db" } }),
  "catalog.datacenters": async (f) => (await f()).includes("dc1"),
  "catalog.nodes": async (f) => has(await f(), "Node", "far"),
  "catalog.node.list": async (f) => has(await f(), "Node", "db1"),
  "catalog.node.services": async (f) => (await f("far")).Services.db,
  "catalog.services": async (f) => (await f()).web.includes("blue"),
  "catalog.service.list": async (f) => (await f()).web.includes("blue"),
  "catalog.service.nodes": async (f) => has(await f("web"), "Node", "db1"),
  "health.service": async (f) => (await f("web"))[0].Service.Port === 80,
  "health.node": async (f) => has(await f("db1"), "CheckID", "serfHealth"),
  "health.state": async (f) => has(await f("passing"), "Node", "db1"),
  "query.create": (f) => f("web"),
  "query.update": (f) => only({ query: query(), name: "front", service: { service: "db" } })(f),
  "query.list": async (f) => has(await f(), "Name", "front"),
  "query.get": async (f) => (await f(query())).Service.Service === "db",
  "query.execute": async (f) => (await f("front")).Nodes[0].Node.Node === "far",
  // The library takes the reply for a list, so it returns nothing, also with Consul.
  "query.explain": only("front"),
  "query.destroy": (f) => then(query(), async () => !(await c.query.list()).length)(f),
  "catalog.deregister": then("far", async () => !has(await c.catalog.nodes(), "Node", "far")),
  "session.create": (f) => f({ name: "job", ttl: "10m" }),
  "session.info": async (f) => (await f(session())).Node === "db1",
  "session.get": async (f) => (await f(session())).Name === "job",
  "session.list": async (f) => has(await f(), "ID", session()),
  "session.node": async (f) => has(await f("db1"), "ID", session()),
  "session.renew": async (f) => has(await f(session()), "ID", session()),
  "session.destroy": (f) => then(session(), async () => !(await c.session.list()).length)(f),
  "agent.service.maintenance": then(
    { id: "web", enable: true },
    async () => (await c.agent.checks())["_service_maintenance:web"],
  ),
  "agent.maintenance": then(true, async () => (await c.agent.checks())._node_maintenance),
  "agent.service.deregister": then("web", async () => !(await c.agent.services()).web),
  "status.leader": async (f) => (await c.status.peers()).includes(await f()),
  "status.peers": async (f) => (await f()).length === 3,
  "acl.replication": async (f) => (await f()).Enabled === false,
  "acl.bootstrap": async (f) => (await f()).SecretID,
  "acl.legacy.create": removed({}),
  "acl.legacy.update": removed({ id: "a" }),
  "acl.legacy.destroy": removed("a"),
  "acl.legacy.info": removed("a"),
  "acl.legacy.get": removed("a"),
  "acl.legacy.clone": removed("a"),
  "acl.legacy.list": removed({}),
  "catalog.connect.nodes": only("web"),
  destroy: only(undefined),
};

/** Yields the public methods of a client and its parts. @param {any} part @returns {Generator<[string, any]>} */
function* callsIn(part, path = "") {
  for (const name of Object.getOwnPropertyNames(Object.getPrototypeOf(part))) {
    if (name !== "constructor" && name[0] !== "_") yield [path + name, part[name].bind(part)];
  }
  for (const [name, each] of Object.entries(part)) {
    if (each?.consul === c) yield* callsIn(each, `${path}${name}.`);
  }
}

async function main() {
  const calls = new Map(callsIn(c));
  /** @type {Record<string, string>} */
  const outcomes = {};
  for (const [name, row] of Object.entries(ROWS)) {
    try {
      got[name] = await row(calls.get(name));
      outcomes[name] = got[name] ? "ok" : `wrong result: ${got[name]}`;
    } catch (/** @type {any} */ error) {
      outcomes[name] = `${error.statusCode} ${error.response?.body ?? error.stack}`;
    }
  }
  console.log(JSON.stringify({ calls: [...calls.keys()], outcomes }));
}

main();
