// Waits for 20 ms in every way, again and again.  test_timed_waits.py describes the output.
const { writeSync } = require('fs');
const { Worker, isMainThread } = require('worker_threads');

async function repeat(name, wait) {
  for (;;) {
    const before = process.hrtime.bigint();
    await new Promise(wait);
    writeSync(1, `${process.hrtime.bigint() < before ? 'WRONG-' : ''}${name} ${Math.round(Date.now() / 1000)}\n`);
  }
}

if (isMainThread) {
  writeSync(1, '3\n');
  new Worker(__filename);
  repeat('timeout', (done) => setTimeout(done, 20));
  repeat('signal', (done) => {
    process.once('SIGUSR2', done);
    setTimeout(() => process.kill(process.pid, 'SIGUSR2'), 20);
  });
} else {
  const word = new Int32Array(new SharedArrayBuffer(4));
  repeat('atomics', (done) => done(Atomics.wait(word, 0, 0, 20)));
}
