// Registers with eureka-js-client, and prints the number of instances of `stock` until it is terminated.

const { Eureka } = require("eureka-js-client");

const client = new Eureka({
  instance: {
    app: "orders",
    hostName: "localhost",
    ipAddr: "127.0.0.1",
    port: { $: 8080, "@enabled": true },
    vipAddress: "orders",
    leaseInfo: { durationInSecs: 20 },
    dataCenterInfo: {
      "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
      name: "MyOwn",
    },
  },
  eureka: {
    serviceUrls: { default: process.argv.slice(2).map((at) => `http://${at}/eureka/v2/apps/`) },
    heartbeatInterval: 1000,
    registryFetchInterval: 1000,
  },
  shouldUseDelta: true,
});

client.start((error) => {
  if (error) throw error;
  setInterval(() => console.log(`stock=${client.getInstancesByVipAddress("stock").length}`), 200);
});
process.on("SIGTERM", () => client.stop(() => process.exit()));
