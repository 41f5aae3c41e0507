// The npm package etcd3 with TLS: run as `node secure_npm.js URL,…` in the folder with a user's files.
const { readFileSync } = require("node:fs");
const { Etcd3 } = require("etcd3");

async function main() {
  const client = new Etcd3({
    hosts: process.argv[2].split(","),
    /* the manual's options */
  });
  await client.put("/shop/greeting").value("hello");
  console.log(await client.get("/shop/greeting").string());
  client.close();
}

main();
