// Writes through ioredis, which asks the Sentinels for the primary.
const Redis = require("ioredis");
const { isTuned, log, serve } = require("./requests_loop.js");

const key = process.env.ONETHRONE_NAME;
const sentinels = process.env.ONETHRONE_COORDINATORS.split(",").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const settings = isTuned ? { failoverDetector: true, connectTimeout: 1000 } : {};

const redis = new Redis({ sentinels, name: "main", ...settings });
redis.on("error", (error) => log(error.message));
redis.on("ready", () => log(`connected to ${redis.stream.remoteAddress}`));

serve(
  (value) => redis.rpush(key, value),
  () => redis.lrange(key, 0, -1),
);
