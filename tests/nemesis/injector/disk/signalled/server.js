// See ../test_restarts.py.
const fs = require("fs");

function store(name) {
  const file = fs.openSync(name, "w");
  fs.fsync(file, (error) => {
    console.log(error ? error.code : "stored");
    fs.renameSync(name, "value");
    fs.closeSync(file);
    store(name);
  });
}

process.on("SIGTERM", () => {});
setInterval(() => console.log("tick"), 1);
["a", "b"].forEach(store);
