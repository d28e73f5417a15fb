// ioredis's load for proxy_faults.py. Each loop has its own key and connection, so it knows every reply in advance.

import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { appendFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import { address } from './checking.js';

const BATCH = 5;
const SCRIPT = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[1])}";
const [QUEUE, END] = ['ioredis.queue', 0];
// Keeps the queue short, so that BLPOP often has to wait.
const QUEUE_LENGTH_MAX = 2;

const pops = new EventEmitter();
let [increments, pushed, popped, isStopping] = [0, 0, 0, false];
process.stdin.resume().on('end', () => {
  isStopping = true;
});

function expect(actual, expected, what) {
  assert.equal(Number(actual), expected, `VIOLATION: ${what}: got ${actual}, expected ${expected}`);
}

/** The reads between the writes must be answered in their places. */
async function batch(pipeline, key) {
  for (let count = 0; count < BATCH; count++) pipeline.incr(key).get(key);
  const counts = [];
  for (const [index, [error, reply]] of (await pipeline.exec()).entries()) {
    assert.ifError(error);
    if (index % 2 === 0) counts.push(reply);
    else expect(reply, counts.at(-1), `a read of ${key}`);
  }
  return counts;
}

function counting(increment) {
  return async function* (client, key) {
    let total = 0;
    while (!isStopping) {
      for (const reply of await increment(client, key)) expect(reply, ++total, key);
      yield total;
    }
    expect(await client.get(key), total, key);
    increments += total;
  };
}

async function* push(client) {
  while (!isStopping) {
    if (pushed - popped >= QUEUE_LENGTH_MAX) await once(pops, 'pop');
    await client.rpush(QUEUE, ++pushed);
    yield pushed;
  }
  await client.rpush(QUEUE, END);
}

async function* pop(client) {
  while (true) {
    const [, element] = await client.blpop(QUEUE, 0);
    if (Number(element) === END) break;
    expect(element, ++popped, 'BLPOP');
    pops.emit('pop');
    yield popped;
  }
  expect(await client.llen(QUEUE), 0, 'the length of the queue');
}

async function run([name, loop]) {
  const [client, key] = [new Redis(address), `ioredis.${name}`];
  client.defineCommand('incrTwice', { numberOfKeys: 1, lua: SCRIPT });
  // ioredis would reconnect and send its commands again, without failing any of them.
  client.on('error', assert.ifError).on('reconnecting', () => assert.fail(`${key} has lost its connection`));
  for await (const total of loop(client, key)) appendFileSync(key, `${total}\n`);
  await client.quit();
}

const loops = {
  single: counting(async (client, key) => [await client.incr(key)]),
  pipeline: counting((client, key) => batch(client.pipeline(), key)),
  multi: counting((client, key) => batch(client.multi(), key)),
  script: counting((client, key) => client.incrTwice(key)),
  push,
  pop,
};
await Promise.all(Object.entries(loops).map(run));
expect(popped, pushed, 'the number of pops');
console.log(`${increments} increments, ${popped} pops`);
