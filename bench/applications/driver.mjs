// Runs one JavaScript load for node_loads.py, any number of times. Usage: node driver.mjs LOAD
//
// Each run takes three lines of JSON on standard input, and each line is answered with one:
//
//   {host, port, prefix, seconds}   connects and prepares the data     {}
//   "measure"                       makes requests for that long       {requests, seconds, p99_ms}
//   "check"                         checks the data and disconnects    {}
//
// Any failure is answered with {error} and ends the process.

import { writeSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { addJobs, runJobs } from './bullmq.mjs';
import { queue } from './queue.mjs';
import { web } from './web.mjs';

// A load prepares, and returns `measure(isOver, record)` and `check()`. It calls `record` with each request's latency.
const prepare = { web, queue, 'bullmq-add': addJobs, 'bullmq-run': runJobs }[process.argv[2]];
const answer = (message) => writeSync(1, `${JSON.stringify(message)}\n`);

process.on('uncaughtException', (error) => {
  answer({ error: String(error).replace(/\s+/g, ' ').slice(0, 300) });
  process.exit(1);
});

async function measure(load, seconds) {
  const latenciesMs = [];
  const began = performance.now();
  await load.measure(
    () => performance.now() - began >= 1000 * seconds,
    (latencyMs) => latenciesMs.push(latencyMs),
  );
  const [requests, elapsedMs] = [latenciesMs.length, performance.now() - began];
  const sorted = Float64Array.from(latenciesMs).sort();
  return { requests, seconds: elapsedMs / 1000, p99_ms: sorted[Math.ceil(0.99 * requests) - 1] };
}

let run;
let load;
for await (const line of createInterface({ input: process.stdin })) {
  const message = JSON.parse(line);
  if (message === 'measure') {
    answer(await measure(load, run.seconds));
  } else if (message === 'check') {
    await load.check();
    answer({});
  } else {
    run = message;
    load = await prepare(run);
    answer({});
  }
}
process.exit(0);
