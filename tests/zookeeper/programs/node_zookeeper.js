// Uses node-zookeeper-client while nodes fail. See Program in faults.py.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const readline = require("node:readline");
const { createClient, CreateMode, Event, Exception } = require("node-zookeeper-client");

async function connect() {
  const client = createClient(process.argv[2], { sessionTimeout: 40000, spinDelay: 100 });
  client.connect();
  await once(client, "connected");
  return client;
}

/** Repeats a call until it is answered; `also` is the error that an earlier attempt may cause. */
async function retry(call, also) {
  for (let attempt = 0; ; attempt++) {
    const [error, ...results] = await new Promise((done) => call((...all) => done(all)));
    if (!error || (attempt && error.getCode() === also)) return results;
    assert.equal(error.getCode(), Exception.CONNECTION_LOSS, String(error));
  }
}

async function main() {
  const [client, other] = [await connect(), await connect()];
  const first = client.transaction().create("/node").create("/node/alive", CreateMode.EPHEMERAL);
  await retry((done) => first.commit(done));

  // Each watch is set before a fault, and fires after it.
  let event;
  async function watch() {
    let fire;
    event = new Promise((resolve) => (fire = resolve));
    return await retry((done) => other.getData("/node", fire, done));
  }
  // This client can't sync, but a write has the same effect.
  await retry((done) => other.create("/other", done));
  await watch();
  let version = 0;
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    const text = Buffer.from(String(version));
    await retry((done) => client.setData("/node", text, version, done), Exception.BAD_VERSION);
    assert.equal((await event).getType(), Event.NODE_DATA_CHANGED);
    const [data, stat] = await watch();
    assert.deepEqual([data, stat.version], [text, ++version]);
    console.log("progress");
  }
  const [stat] = await retry((done) => other.exists("/node/alive", done));
  assert.deepEqual(stat.ephemeralOwner, client.getSessionId());
  console.log("ok");
  process.exit(0);
}

main();
