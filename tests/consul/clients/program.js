// Uses node-consul; see test_clients.py.
const assert = require("assert");
const Consul = require("consul");

const [host, port] = process.env.CONSUL_HTTP_ADDR.split(":");
const consul = new Consul({ host, port });
let stopping = false;

async function retried(call) {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (error.statusCode && error.statusCode < 500) throw error;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }
}

async function tryCalls() {
  assert.equal(await consul.kv.get("js/a"), undefined);
  assert.equal(await consul.kv.set({ key: "js/a", value: "1", flags: 7, cas: 0 }), true);
  // The library returns undefined for false, also with Consul.
  assert.equal(await consul.kv.set({ key: "js/a", value: "2", cas: 0 }), undefined);
  assert.equal((await consul.kv.get("js/a")).Flags, 7);
  await consul.transaction.create([{ KV: { Verb: "set", Key: "js/b/c", Value: "Mw==" } }]);
  assert.deepEqual(await consul.kv.keys({ key: "js/", separator: "/" }), ["js/a", "js/b/"]);
  await consul.kv.del({ key: "js/", recurse: true });
  const fired = await consul.event.fire("deploy", "v2");
  assert.equal((await consul.event.list("deploy"))[0].ID, fired.ID);
  assert((await consul.status.peers()).includes(await consul.status.leader()));
}

async function count() {
  const { ID: session } = await retried(() => consul.session.create({ ttl: "60s", lockdelay: "0s" }));
  while (!stopping) {
    await retried(() => consul.session.renew(session));
    if (!(await retried(() => consul.kv.set({ key: "lock", value: "", acquire: session })))) {
      const lock = await retried(() => consul.kv.get("lock"));
      if (lock.Session) await retried(() => consul.kv.get({ key: "lock", index: lock.ModifyIndex, wait: "10s" }));
      continue;
    }
    const number = Number((await retried(() => consul.kv.get("counter"))).Value) + 1;
    await retried(() => consul.kv.set("counter", String(number)));
    console.log(String(number));
    await retried(() => consul.kv.set({ key: "lock", value: "", release: session }));
  }
  await retried(() => consul.session.destroy(session));
}

async function main() {
  await tryCalls();
  process.stdin.on("end", () => (stopping = true)).resume();
  const watch = consul.watch({ method: consul.kv.get, options: { key: "counter" }, backoffMax: 500 });
  let seen = "";
  watch.on("change", (found) => (seen = found.Value)).on("error", () => {});
  await Promise.all([count(), count(), count()]);
  const last = (await consul.kv.get("counter")).Value;
  while (seen !== last) await new Promise((resolve) => setTimeout(resolve, 50));
  watch.end();
  consul.destroy();
}

main();
