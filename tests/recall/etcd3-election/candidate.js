// Works from the moment that its campaign is elected, and exits when the campaign fails.
const { Etcd3 } = require("etcd3");

const client = new Etcd3({ hosts: process.env.ONETHRONE_STORE.split(",") });
const ttl = Math.ceil(Number(process.env.ONETHRONE_LEASE_S));
const campaign = client.election("leader", ttl).campaign(process.env.ONETHRONE_NAME);

campaign.on("elected", () => {
  console.log("LEAD");
  setInterval(() => console.log("ACT"), 200);
});
campaign.on("error", (error) => {
  console.error(`the campaign failed: ${error}`);
  process.exit(1);
});
