// Answers Onethrone's requests for the Node.js clients in this folder (docs/applications.md).
const readline = require("node:readline");

exports.isTuned = process.argv[2] === "tuned";

exports.log = (text) => console.error(new Date().toISOString(), text);

exports.serve = async (write, readAll) => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [verb, value] = line.split(" ");
    try {
      if (verb === "write") {
        await write(Number(value));
        console.log("ok");
      } else {
        console.log(["ok", ...(await readAll())].join(" "));
      }
    } catch (error) {
      exports.log(error.message);
      // After an error, we cannot know whether a write has happened.
      console.log(verb === "write" ? "info" : "fail", error.message.split("\n")[0]);
    }
  }
};
