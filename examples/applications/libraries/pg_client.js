// Writes through node-postgres's pool. The library accepts only one host, so each new connection goes to the server
// that Patroni calls the primary. That is how a DNS name behaves that follows the primary, as in a managed database.
const { Pool } = require("pg");
const { isTuned, log, serve } = require("./requests_loop.js");

const table = process.env.ONETHRONE_NAME.replaceAll("-", "_");
const hosts = process.env.ONETHRONE_SERVERS.split(",").map((server) => server.split(":")[0]);
const settings = isTuned ? { query_timeout: 5000, connectionTimeoutMillis: 2000 } : {};

const pool = new Pool({ user: "postgres", ...settings });
// Without this listener, Node.js exits when the server closes an idle connection.
if (process.argv[2] !== "no-listener") pool.on("error", (error) => log(`idle connection: ${error.message}`));

async function findPrimary() {
  const ask = async (host) => {
    const response = await fetch(`http://${host}:8008/primary`, { signal: AbortSignal.timeout(1000) });
    await response.text();
    if (!response.ok) throw new Error(`${host} is not the primary`);
    return host;
  };
  pool.options.host = await Promise.any(hosts.map(ask)).catch(() => pool.options.host);
}

async function main() {
  while (!pool.options.host) await findPrimary();
  setInterval(findPrimary, 2000).unref();
  await pool.query(`CREATE TABLE IF NOT EXISTS ${table} (value integer)`);
  await serve(
    (value) => pool.query(`INSERT INTO ${table} VALUES ($1)`, [value]),
    async () => (await pool.query(`SELECT value FROM ${table}`)).rows.map((row) => row.value),
  );
}

main();
