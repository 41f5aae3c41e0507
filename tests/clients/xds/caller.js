// A caller with grpc-js; see caller.py.
const grpc = require("@grpc/grpc-js");
require("@grpc/grpc-js-xds").register();

const client = new grpc.Client(process.argv[2], grpc.credentials.createInsecure());
const lines = require("node:readline").createInterface({ input: process.stdin });
lines.on("close", () => process.exit());
lines.on("line", (timeout) =>
  client.makeUnaryRequest(
    "/test.Instance/Name",
    (request) => request,
    (reply) => reply.subarray(2).toString(),
    Buffer.alloc(0),
    { deadline: Date.now() + Number(timeout) },
    (error, name) => console.log(error ? `!${error.code} ${JSON.stringify(error.details)}` : name),
  ),
);
