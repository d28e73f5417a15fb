// A web application on one shared ioredis connection. A request runs a rate limiter's script, reads a session and a
// cached page, and saves the session. Each step waits for the one before.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { connect } from './connections.mjs';

const CONCURRENCY = 100;
const STEPS = 4;
// Each user has one request at a time, so the counts in the session and in the rate limiter are known exactly.
const USERS_PER_LANE = 10;
const PAGES = Array.from({ length: 100 }, (_, number) => `page ${number} `.padEnd(2000, 'x'));
const LIFE_SECONDS = 86_400;
const FIXED_WINDOW = `
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end
return count`;

export async function web(run) {
  const client = await connect(run);
  const limiter = await client.script('LOAD', FIXED_WINDOW);
  const sessionKey = (user) => `${run.prefix}:session:${user}`;
  const pageKey = (number) => `${run.prefix}:page:${number}`;
  const visits = new Array(CONCURRENCY * USERS_PER_LANE).fill(0);
  const newSession = (user) => JSON.stringify({ user, visits: 0, token: 'x'.repeat(128) });
  await client.mset(visits.flatMap((_, user) => [sessionKey(user), newSession(user)]));
  await client.mset(PAGES.flatMap((page, number) => [pageKey(number), page]));

  async function serveLane(lane, isOver, record) {
    // Replies come in order, so lanes that start together would stay in step: 100 scripts, then 100 GETs, and so on.
    // Real requests arrive independently. Each lane therefore starts a pseudo-random number of round trips late.
    const lateSteps = createHash('sha256').update(String(lane)).digest()[0] % STEPS;
    for (let step = 0; step < lateSteps; step += 1) await client.get(pageKey(0));
    // Every step must await ioredis's own promise. A step behind a further promise, such as an async function's,
    // resumes after the others whose replies arrived with it, and that sorts the lanes back into step.
    for (let turn = 0; turn === 0 || !isOver(); turn += 1) {
      const [user, number] = [lane * USERS_PER_LANE + (turn % USERS_PER_LANE), (lane + turn) % PAGES.length];
      const began = performance.now();
      const count = await client.evalsha(limiter, 1, `${run.prefix}:limit:${user}`, LIFE_SECONDS);
      const session = JSON.parse(await client.get(sessionKey(user)));
      const page = await client.get(pageKey(number));
      session.visits += 1;
      const saved = await client.set(sessionKey(user), JSON.stringify(session), 'EX', LIFE_SECONDS);
      visits[user] += 1;
      assert.equal(count, visits[user], "the rate limiter's count is wrong");
      assert.equal(session.visits, visits[user], 'the session is stale');
      assert.equal(page, PAGES[number], 'the page is wrong');
      assert.equal(saved, 'OK');
      record(performance.now() - began);
    }
  }

  return {
    measure: (isOver, record) =>
      Promise.all(Array.from({ length: CONCURRENCY }, (_, lane) => serveLane(lane, isOver, record))),
    async check() {
      const sessions = await client.mget(visits.map((_, user) => sessionKey(user)));
      const stored = sessions.map((session) => JSON.parse(session).visits);
      assert.deepEqual(stored, visits, 'a saved session was lost');
      client.disconnect();
    },
  };
}
