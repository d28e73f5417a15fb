// Drives the status page in headless Chromium while the nodes of a cluster are killed one by one.
// tests/cluster/monitoring/status_page.rs starts the three nodes and a proxy, and runs: node drive.js CHROMIUM NODES_AS_JSON

import assert from 'node:assert/strict';
import { chromium } from 'playwright-core';

const [own, second, third, proxy] = JSON.parse(process.argv[3]);
const browser = await chromium.launch({ executablePath: process.argv[2], args: ['--disable-gpu', '--disable-quic'] });
const page = await browser.newPage({ hasTouch: true });
page.setDefaultTimeout(60_000);
const complaints = [];
page.on('pageerror', (error) => complaints.push(error.message));
page.on('console', (message) => message.type() === 'error' && complaints.push(message.text()));
page.on('request', (request) => request.url().startsWith(own.url) || complaints.push(request.url()));

const see = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const seeState = (node, state) => see(`#nodes tr:has-text("${node.address}") .badge`, state);
const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);

async function showsAHealthyCluster() {
  const response = await page.goto(own.url);
  assert.match(response.headers()['content-security-policy'], /default-src 'none'; script-src 'self';/);
  await see('#summary', 'All 3 nodes are up');
  await seeState(third, 'up');
  await see('.chart:has(path) .reading', /\d .*B on all nodes/);
  await see('.chart h2', 'Commit of a write');
  await see('.chart:has-text("Hit ratio") + .chart h2', 'Evictions');
  await see(`#nodes tr:has-text("${third.address}") td:nth-child(7)`, /\d .iB/);
  await see(`#proxies tr:has-text("${proxy.address}") .badge`, 'up');
  await see('#proxy-clients', '1 client');
  const colors = await page.$$eval('.slot', (slots) => slots.map((slot) => getComputedStyle(slot).backgroundColor));
  assert.deepEqual([colors.length, new Set(colors).size], [1024, 3]);
  await page.locator('.chart svg').first().hover();
  await see('.axis', /\d\d:\d\d:\d\d/);
  await page.locator('.slot').last().hover();
  await see('#slot-detail', /slot 1023 .* group 3/);
}

async function worksWithoutAMouse() {
  await page.mouse.move(0, 0);
  await page.getByRole('link', { name: 'Metrics' }).focus();
  const press = async (...keys) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  const moment = () => page.locator('.axis small').nth(1).textContent();
  assert.equal(await moment(), 'now');
  await press('Tab', 'ArrowLeft');
  assert.match(await moment(), /\d\d:\d\d:\d\d/);
  await press('Tab');
  assert.equal(await moment(), 'now');
  await page.locator('#slots').focus();
  await press('Home', 'ArrowDown', 'ArrowRight');
  await see('#slot-detail', 'slot 65 ');
  await page.locator('.slot').nth(500).tap();
  await see('#slot-detail', 'slot 500 ');
  await page.locator('.chart svg').first().tap();
  assert.match(await moment(), /\d\d:\d\d:\d\d/);
}

async function showsKeysOnlyAfterALogin() {
  const find = async (user, password) => {
    await page.getByLabel('User').fill(user);
    await page.getByLabel('Password').fill(password);
    await page.keyboard.press('Enter');
  };
  await page.getByRole('button', { name: 'Find keys' }).click();
  await see('#keys-status', 'Key names need a password');
  await find('app', 'wrong');
  await see('#keys-status', 'The user or the password is wrong');
  assert.equal(await page.locator('.key').count(), 0);
  // Chromium logs each refused request.
  assert.ok(complaints.splice(0).every((complaint) => complaint.includes('401')));
  await find('app', 'sésame');
  await see('#hottest:visible .key', 'app:hot');
  await see('#largest td', 'and 1,492 bytes more');
  const names = await page.locator('#largest .key').allTextContents();
  assert.deepEqual(names, [`app:${'k'.repeat(508)}`, 'app:<b>bold</b>\\xff']);
  await see('#prefixes tr:has-text("app:") td:nth-child(3)', 'KiB');
  await see('#slow .key', 'EVAL "for i = 1, 3e6 do end -- <i>slow</i>" 1 app:script');
  await see('#slow .key', '<u>worker</u>');
  assert.equal(await page.locator('#slow i, #slow u').count(), 0);
  await page.locator('#find-keys').press('Enter');
  await see('#keys-status', 'Counting');
  await page.locator('#keys-status:empty').waitFor({ state: 'attached' });
  assert.equal(await page.evaluate(() => document.activeElement.id), 'find-keys');
}

async function fitsADarkPhone() {
  const light = await background();
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.setViewportSize({ width: 375, height: 700 });
  assert.notEqual(await background(), light);
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);
  const cutOff = await page.$$eval('.scroll, .key', (boxes) =>
    boxes.filter((box) => box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight),
  );
  assert.equal(cutOff.length, 0);
}

async function showsMarkupAsText() {
  const what = '<b>bold</b> &amp;';
  const cluster = await page.evaluate(async () => (await fetch('api/v1/cluster')).json());
  const spread = { prefixes: [what], home_group: 1, home_keys: 1234, spread_keys: null, refusals: 3 };
  assert.ok(await page.locator('#spread-card').isHidden());
  await page.route('**/cluster', (route) => route.fulfill({ json: { ...cluster, spread } }));
  await page.route('**/events', (route) => route.fulfill({ json: { events: [{ time_ms: 0, what, why: what }] } }));
  await see('#events li', `${what} · ${what}`);
  await see('#spread .key', what);
  await see('#spread tr:has-text("At home")', '1,234');
  await see('#spread-note', '3 requests');
  const refused = { count: 3, last: { time_ms: 0, error: what } };
  await page.route('**/refused-keys', (route) => route.fulfill({ json: refused }));
  await page.getByRole('button', { name: 'Find keys' }).click();
  await see('#refused:visible .key', what);
  await page.unroute('**/events');
  await page.unroute('**/cluster');
}

async function showsEachEntryOfEvictOnlyAsWhatItIs() {
  const cluster = await page.evaluate(async () => (await fetch('api/v1/cluster')).json());
  const entries = ['c:', 'keep=c:session', 'cahce:', 'cash:'];
  const evict_only = { entries, policy: 'allkeys-lru', unmatched_entries: entries.slice(2), nodes: [] };
  await page.route('**/cluster', (route) => route.fulfill({ json: { ...cluster, evict_only } }));
  await see('#cache-list tr:has-text("keep=c:session")', 'Protected');
  await see('#cache-list tr:has-text("cahce:")', 'Evicted by allkeys-lru');
  assert.deepEqual(await page.locator('#cache-list tr:has(.warn) .key').allTextContents(), entries.slice(2));
  await page.unroute('**/cluster');
}

async function showsTheSlotsOfLaterBatches() {
  const cluster = await page.evaluate(async () => (await fetch('api/v1/cluster')).json());
  await page.route('**/cluster', (route) => route.fulfill({ json: { ...cluster, slots_to_come: 590 } }));
  await see('#moves', 'About 590 slots will move');
  assert.doesNotMatch(await page.locator('#moves').textContent(), /None is moving/);
  await page.unroute('**/cluster');
}

async function showsTheNodesRoomAtAProxy() {
  const atProxy = await browser.newPage();
  await atProxy.goto(proxy.url);
  await atProxy
    .locator('#room tr', { hasText: /(200 MiB){2}/ })
    .nth(2)
    .waitFor();
  assert.ok(await atProxy.locator('#process').isHidden());
  assert.ok(await page.locator('#process').isVisible());
  await atProxy.close();
}

async function showsNodesGoingDown() {
  process.kill(third.pid, 'SIGKILL');
  await seeState(third, 'down');
  await see('#health.warn', `${third.address} is down`);
  await see('#charts-note:visible', 'incomplete');
  process.kill(second.pid, 'SIGKILL');
  await see('#health.bad', 'No leader serves 1024 of the 1024 slots');
  await see('#troubles li', 'is down (and 1 more)');
  assert.equal(await page.locator('.slot.unserved').count(), 1024);
}

async function saysWhenItsOwnNodeIsGone() {
  process.kill(own.pid, 'SIGKILL');
  await see('#summary', 'This node does not answer');
  await see('main.stale');
}

try {
  await showsAHealthyCluster();
  await worksWithoutAMouse();
  await showsTheNodesRoomAtAProxy();
  await showsKeysOnlyAfterALogin();
  await fitsADarkPhone();
  await showsMarkupAsText();
  await showsEachEntryOfEvictOnlyAsWhatItIs();
  await showsTheSlotsOfLaterBatches();
  await showsNodesGoingDown();
  assert.deepEqual(complaints, []);
  await saysWhenItsOwnNodeIsGone();
} catch (error) {
  console.error(complaints, await page.innerText('body'));
  throw error;
} finally {
  await browser.close();
}
