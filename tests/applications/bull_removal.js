// For `spread_libraries`: Bull's `removeJobs` is a script that scans for its own keys.

import assert from 'node:assert/strict';
import Queue from 'bull';
import { address } from './checking.js';

const queue = new Queue('mail', { redis: address });
const idsOf = (kind) => Array.from({ length: 30 }, (_, number) => `${kind}-${number}`);
await queue.addBulk([...idsOf('old'), ...idsOf('new')].map((jobId) => ({ data: {}, opts: { jobId } })));
await queue.removeJobs('old-*');
assert.deepEqual((await queue.getWaiting()).map((job) => job.id).sort(), idsOf('new').sort());
await queue.close();
