// The Sentinel client of ioredis or node-redis writes through a kill of the node that it was sent to.

import assert from 'node:assert/strict';
import { Redis } from 'ioredis';
import { createSentinel } from 'redis';
import { until } from './checking.js';

const WRITES = 100;

const [name, password] = ['mymaster', process.env.SENTINEL_PASSWORD];
const sentinels = process.env.SENTINEL_PORTS.split(' ').map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const report = (error) => console.error(error.message);

async function connect(library) {
  if (library === 'ioredis') {
    const client = new Redis({ name, sentinels, sentinelPassword: password }).on('error', report);
    return { call: (...words) => client.call(...words), close: () => client.quit() };
  }
  const client = createSentinel({ name, sentinelRootNodes: sentinels, sentinelClientOptions: { password } });
  await client.on('error', report).connect();
  return { call: (...words) => client.sendCommand(false, words), close: () => client.close() };
}

const { call, close } = await connect(process.env.APPLICATION);
const acknowledged = [];
let [sent, isKilled] = [0, false];

async function write() {
  const member = String(sent++);
  await call('SADD', 'written', member);
  acknowledged.push(member);
}

const tryWrite = () => write().then(() => true, report);

// node-redis changes its connection whenever another node is named, which can fail a write.
async function writeAtOneNode() {
  for (let count = 0; count < WRITES; count++) await until(tryWrite, 'a write succeeds');
  return /tcp_port:(\d+)/.exec(await call('INFO', 'server'))[1];
}

const first = await writeAtOneNode();
process.stdin.once('data', () => {
  isKilled = true;
});
console.log('kill the leader');
while (!isKilled) await until(tryWrite, 'a write succeeds again');
const second = await writeAtOneNode();
const stored = new Set(await call('SMEMBERS', 'written'));
await close();

const lost = acknowledged.filter((member) => !stored.has(member));
console.log(`moved from port ${first} to ${second}, ${acknowledged.length} of ${sent} writes acknowledged`);
assert.notEqual(first, second, "the client's node was not killed");
assert.deepEqual(lost, [], `VIOLATION: acknowledged writes are missing: ${lost}`);
