// Keyv's rows of `spread_libraries`. The argument names the adapter.

import assert from 'node:assert/strict';
import KeyvRedis from '@keyv/redis';
import KeyvValkey from '@keyv/valkey';
import Keyv from 'keyv';
import KeyvRedis3 from 'keyv-redis-3';
import { address } from './checking.js';

const url = `redis://${address.host}:${address.port}`;
const adapters = {
  redis5: () => new KeyvRedis(url),
  redis3: () => new KeyvRedis3(url, { useRedisSets: false }),
  valkey: () => new KeyvValkey(url, { useRedisSets: false }),
};
const cache = new Keyv(adapters[process.argv[2]]());
const keys = Array.from({ length: 32 }, (_, number) => `user${number}`);
const held = async () => (await cache.getMany(keys)).filter(Boolean);

await cache.set('cleared', 'soon');
await cache.clear();
await cache.setMany(keys.map((key) => ({ key, value: key, ttl: 3_600_000 })));
assert.deepEqual(await held(), keys);
await cache.deleteMany(keys.slice(0, 16));
assert.deepEqual(await held(), keys.slice(16));
await cache.disconnect();
