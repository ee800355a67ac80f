// Opens the dashboard in Chromium and uses it as an operator does. Prints a line a check, and exits with 1 if one failed.
//   node test.mjs                             against mocks of small, large and broken clusters
//   node test.mjs http://127.0.0.1:8081/      against a running node. Add `#token=…` to test the parts that need the admin token
//   node test.mjs http://127.0.0.1:8081/ --pictures      only takes the pictures of the manual
// Needs `npm install` once. Takes Chromium from PATH, or from the variable CHROMIUM.
import assert from 'node:assert/strict';
import { accessSync, constants, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';
import { HOSTILE, SITUATIONS, start, TOKEN } from './mock.mjs';

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const real = process.argv[2] ? new URL(process.argv[2]) : null;
const token = real ? new URLSearchParams(real.hash.slice(1)).get('token') : TOKEN;
const complaints = []; // what the browser logged
const foreign = new Set(); // requests to other origins
const failed = []; // the names of checks

function findChromium() {
  if (process.env.CHROMIUM) return process.env.CHROMIUM;
  for (const directory of process.env.PATH.split(delimiter)) {
    for (const name of ['chromium', 'chromium-browser', 'google-chrome', 'chrome']) {
      try {
        accessSync(join(directory, name), constants.X_OK);
        return join(directory, name);
      } catch {
        /* not there */
      }
    }
  }
  console.error('Chromium is not on PATH: install it, or set CHROMIUM to its path');
  process.exit(1);
}

const browser = await chromium.launch({
  executablePath: findChromium(),
  args: ['--disable-quic', '--no-first-run', '--disable-component-update', '--disable-sync'],
});

async function check(name, run) {
  try {
    await run();
    console.log(`ok      ${name}`);
  } catch (error) {
    failed.push(name);
    console.log(`FAILED  ${name}: ${error.message.replace(/\s+/g, ' ').slice(0, 400)}`);
  }
}

/** Opens the page of the running node, or of a mock with these `members` in this `situation`, and waits for its first answer. */
async function visit({ members, situation, width = 1280, height = 900, scheme = 'light', path = '', hash = '', expect = null }, run) {
  const mock = real ? null : await start({ members, situation });
  const url = new URL(path + hash, real ?? mock.url);
  const context = await browser.newContext({
    viewport: { width, height },
    colorScheme: scheme,
    reducedMotion: 'reduce',
    hasTouch: width < 600,
  });
  const page = await context.newPage();
  page.setDefaultTimeout(10_000);
  page.on('pageerror', error => complaints.push(error.message));
  page.on('console', message => {
    if (['error', 'warning'].includes(message.type()) && !expect?.test(message.text())) complaints.push(message.text());
  });
  page.on('request', request => {
    const to = new URL(request.url());
    if (to.protocol !== 'data:' && to.origin !== url.origin) foreign.add(to.origin);
  });
  try {
    const response = await page.goto(url.href);
    await page.locator('#members tbody tr').first().waitFor();
    await page.locator('#legend li').first().waitFor();
    await run(page, { mock, response, url, cluster: await page.evaluate(async () => (await fetch('cluster')).json()) });
  } finally {
    await context.close();
    await mock?.close();
  }
}

const text = (page, selector) => page.locator(selector).innerText();
const lines = async (page, selector) => (await page.locator(selector).allInnerTexts()).map(line => line.replace(/\s+/g, ' ').trim());
const firstMember = page => page.locator('#members tbody tr bdi').first().innerText();
const isWide = page => page.evaluate(() => document.documentElement.scrollWidth > document.documentElement.clientWidth);
/** Waits until `read` returns what `wanted` accepts. */
async function until(what, read, wanted, patience = 10_000) {
  const end = Date.now() + patience;
  for (let value; ; await new Promise(resolve => setTimeout(resolve, 50))) {
    value = await read();
    if (wanted(value)) return value;
    if (Date.now() > end) assert.fail(`${what}: ${JSON.stringify(value)}`);
  }
}
/** Waits until one of the elements has exactly this text. */
const shows = (page, selector, wanted) => until(`no "${wanted}"`, () => lines(page, selector), shown => shown.includes(wanted));
/** Makes the mock repeat its present answer, and returns that answer for the test to change. */
function fixedAnswer(mock) {
  const answer = mock.cluster.cluster();
  mock.cluster.cluster = () => answer;
  return answer;
}
async function violations(page) {
  await page.evaluate(axe);
  const { violations } = await page.evaluate(() => globalThis.axe.run({ resultTypes: ['violations'] }));
  return violations
    .filter(one => ['serious', 'critical'].includes(one.impact))
    .map(
      one =>
        `${one.id} at ${one.nodes
          .slice(0, 3)
          .map(node => node.target)
          .join(' ')}`,
    );
}
/** Opens everything that can be opened. */
async function unfold(page) {
  await page.locator('.open').first().click();
  await page.fill('#add-name', 'another');
  await page.click('#add button');
  await page.locator('#plan table').waitFor();
}

if (process.argv[3] === '--pictures') {
  for (const scheme of ['light', 'dark']) {
    await visit({ scheme, width: 1100, height: 720 }, async page => {
      await page.waitForTimeout(5_000); // calls a second come from two answers
      await page.screenshot({ path: fileURLToPath(new URL(`../../../docs/dashboard-${scheme}.png`, import.meta.url)) });
    });
  }
  await browser.close();
  process.exit(0);
}

// ---- On every cluster -----------------------------------------------------------------------------------------------

await visit({ members: 3, situation: 'well' }, async (page, { response, cluster }) => {
  await check('the page is smaller than 200 KB', async () => assert((await response.body()).length < 200_000));
  await check('the policy allows nothing from outside', () =>
    assert.match(response.headers()['content-security-policy'] ?? 'no policy', /default-src 'none'.*connect-src 'self'/),
  );
  await check('the first line is the summary of the node', async () => {
    const start = cluster.summary.split(/\d/)[0]; // its numbers change
    assert((await text(page, '#summary')).toLowerCase().includes(start.toLowerCase()));
  });
  await check('members can be sorted', async () => {
    const names = cluster.members.map(member => member.name).sort(new Intl.Collator('en', { numeric: true }).compare);
    const header = page.locator('#members th button').first();
    await header.click();
    assert.equal(await firstMember(page), names[0]);
    await header.click();
    assert.equal(await firstMember(page), names.at(-1));
    assert.equal(await page.locator('#members th').first().getAttribute('aria-sort'), 'descending');
  });
  await check('members can be filtered', async () => {
    await page.fill('#filter', 'no member has this name');
    assert.equal(await page.locator('#members tbody tr').count(), 0);
    await page.fill('#filter', cluster.members.at(-1).name);
    assert((await page.locator('#members tbody bdi').allInnerTexts()).includes(cluster.members.at(-1).name));
    await page.fill('#filter', '');
  });
  await check('events appear, and can be filtered by kind', async () => {
    const all = await page.locator('#events li:not(.day)').count();
    assert(all > 0, 'there is no event');
    for (const kind of await page.locator('#kinds button').all()) await kind.click();
    assert.equal(await page.locator('#events li').count(), 0);
    for (const kind of await page.locator('#kinds button').all()) await kind.click();
    assert.equal(await page.locator('#events li:not(.day)').count(), all);
  });
  await check('no filter of events is empty', async () => assert.doesNotMatch(await text(page, '#kinds'), /\s0\b/));
  await check('events show no fields of the log', async () =>
    assert.doesNotMatch(await text(page, '#events'), /\((name|members|address|why) /),
  );
  await check('the consistency mode is shown, with persistence and replicas', async () =>
    assert.match(await text(page, '#mode'), /Consistency mode\s+(default|majority).*Persistence.*Replicas\s+(none|up to \d)/s),
  );
  await check('the ring shows which part belongs to a member', async () => {
    await page.locator('#legend button').first().focus();
    assert.equal(await page.locator('#dial path.on').count(), 1);
    assert.match(await text(page, '#lit'), /%/);
  });
  await check('the what-if shows the shares before and after', async () => {
    await page.fill('#add-name', 'another');
    await page.click('#add button');
    await page.locator('#plan tr', { hasText: 'another' }).waitFor();
    assert.match(await text(page, '#plan'), /[1-9].* of the keys would move/);
  });
  await check('without the token, the page says where to find it', async () => {
    assert.match(await text(page, '#locked'), /admin\.token/);
    assert(await page.locator('#key').isHidden());
  });
});

await visit({ members: 3, situation: 'well', width: 1920 }, (page, { cluster }) =>
  check('a wide screen has a column with the release of each member, and a narrow one has it in the details', async () => {
    for (const { name, release } of cluster.members) {
      assert.match(release, /^\d+\.\d+\.\d+/);
      const row = page.locator('#members tbody tr', { has: page.locator('bdi').getByText(name, { exact: true }) });
      assert((await row.innerText()).includes(release), `${name} does not show ${release}`);
    }
    await page.setViewportSize({ width: 800, height: 900 });
    await page.locator('.open').first().click();
    assert.match(await text(page, '#members .facts'), /Release\s+\d+\.\d+\.\d+/);
  }),
);

if (token) {
  await visit({ members: 3, situation: 'well', hash: `#token=${token}` }, async (page, { url }) => {
    await check('the token unlocks the search for keys', async () => {
      await page.fill('#key', 'user:42 ü/?&');
      await page.press('#key', 'Enter');
      await page.locator('#found dl').waitFor();
      assert.match(await text(page, '#found'), /Owner/);
    });
    await check('the token does not stay in the address or in the page', async () => {
      assert.equal(page.url(), url.href.split('#')[0]);
      assert(!(await page.content()).includes(token));
      await page.reload();
      await page.locator('#key').waitFor();
    });
    await check('the token can be forgotten', async () => {
      await page.click('#forget');
      await page.reload();
      await page.locator('#token').waitFor();
    });
  });
}

for (const width of [360, 320]) {
  await visit({ members: 3, situation: 'dead', width, height: 700, hash: token ? `#token=${token}` : '' }, async page => {
    await check(`nothing is wider than a screen of ${width} pixels`, async () => {
      await unfold(page);
      assert(!(await isWide(page)));
    });
  });
}

for (const scheme of ['light', 'dark']) {
  await visit({ members: 3, situation: 'calls_blocked', scheme, hash: token ? `#token=${token}` : '' }, async page => {
    await check(`axe finds nothing serious in ${scheme} colours`, async () => {
      await unfold(page);
      assert.deepEqual(await violations(page), []);
    });
  });
}

await visit({ members: 3, situation: 'dead', hash: token ? `#token=${token}` : '' }, async page => {
  await check('the keyboard reaches everything, and shows where it is', async () => {
    const mark = () =>
      page.evaluate(() => {
        const controls = [...document.querySelectorAll('a, button, input, select, summary, [tabindex="0"]')].filter(
          one => one.checkVisibility({ visibilityProperty: true }) && !one.disabled,
        );
        for (const one of controls) one.toggleAttribute('data-missed', !one.hasAttribute('data-reached'));
        return controls.filter(one => one.hasAttribute('data-missed')).map(one => one.outerHTML.slice(0, 80));
      });
    const controls = (await mark()).length;
    for (let i = 0; i < controls + 10; i += 1) {
      await page.keyboard.press('Tab');
      const outline = await page.evaluate(() => {
        document.activeElement.setAttribute('data-reached', '');
        return document.activeElement === document.body || getComputedStyle(document.activeElement).outlineStyle;
      });
      assert.notEqual(outline, 'none');
    }
    assert.deepEqual(await mark(), []);
  });
});

// ---- On clusters that only a mock can have --------------------------------------------------------------------------

if (!real) {
  const FIRST_LINES = {
    well: /^All well/,
    dead: /c is dead/,
    ejected: /the port for calls of c is blocked/,
    cut_off: /c cannot connect to the other members/,
    calls_blocked: /c cannot be reached for calls/,
    views_differ: /c believes that a is dead/,
    moving: /^All well/,
    front: /the application at c is ill/,
    load: /^Note:\s+all well/,
    hostile: /<img src=x/,
    sparse: /did not answer/,
  };
  for (const situation of SITUATIONS) {
    await visit({ members: 3, situation }, page =>
      check(`the first line names the cause: ${situation}`, async () =>
        assert.match((await text(page, '#summary')).replace(/^(Error|Warning): /, ''), FIRST_LINES[situation]),
      ),
    );
  }
  await visit({ members: 3, situation: 'calls_blocked' }, page =>
    check('the matrix shows who cannot reach whom', async () => {
      assert.equal(await text(page, '#beliefs tbody tr:first-child td:last-child'), 'no calls');
      assert.equal(await page.locator('#beliefs td.warning').count(), 2);
    }),
  );
  await visit({ members: 3, situation: 'views_differ' }, page =>
    check('the matrix shows who believes something else', async () => {
      assert.deepEqual(await page.locator('#beliefs td.error').allInnerTexts(), ['down']);
    }),
  );
  await visit({ members: 3, situation: 'dead' }, async (page, { mock }) => {
    await check('events are sentences, and a quick return is not taken for a repeat', async () => {
      await page.locator('#events li').first().waitFor();
      assert.deepEqual((await lines(page, '#events li > div')).slice(0, 9).reverse(), [
        'c joined',
        'c became ready for keys',
        'b got cordoned',
        'b resumed taking keys',
        'b exited without leaving the cluster (noticed by a)',
        'b restarted',
        'b left gracefully',
        'b joined',
        'c stopped answering (noticed by a)',
      ]);
      await page.fill('#events-filter', 'c stopped');
      assert.equal(await page.locator('#events li > div').count(), 1);
    });
    await check('a death is named once, with its detail and advice', async () => {
      assert.deepEqual(await lines(page, '#now .first'), ['a and b got no answer 2 min ago', 'What to do: start a process only if it has ended']);
      assert.equal((await text(page, '#now')).match(/cut off/g).length, 1);
    });
    await check('several deaths are named once too', async () => {
      const answer = fixedAnswer(mock);
      answer.summary = 'b and c have crashed or are cut off';
      Object.assign(answer.problems[0], { members: ['b', 'c'], text: `${answer.summary}: a got no answer 7 s ago` });
      await page.getByText('a got no answer 7 s ago', { exact: true }).waitFor();
      assert.equal((await text(page, '#now')).match(/cut off/g).length, 1);
    });
  });
  await visit({ members: 12, situation: 'dead' }, async (page, { mock }) => {
    const answer = fixedAnswer(mock);
    await check('a dead member is still counted and listed after the node has dropped it', async () => {
      answer.members = answer.members.filter(member => member.state !== 'down');
      answer.cluster = 'later';
      await shows(page, '#title', 'Swimring later');
      await shows(page, '#figures dd', 'zone-1 4 of 4, zone-2 4 of 4, zone-3 3 of 4');
      await page.reload();
      await shows(page, '#figures dd', '11 of 12');
      assert.match((await lines(page, '#members tr.error'))[0], /^l down/);
      assert.match(await text(page, '#figures'), /unknown zone\s+0 of 1/);
      await page.locator('.open').first().click();
      assert.match(await text(page, '#members .more'), /l is dead/);
    });
    await check('a member that left gracefully is not counted as missing', async () => {
      answer.problems = [];
      Object.assign(answer.members[1], { state: 'left', report: null });
      await shows(page, '#figures dd', '10 of 10');
    });
  });
  await visit({ members: 4, situation: 'dead' }, async (page, { mock }) => {
    const [a, b, c] = fixedAnswer(mock).members;
    await check('majority mode is called linearizable only while it is', async () => {
      for (const member of [a, b, c]) {
        Object.assign(member, { majority: { has_majority: true, voters: 3 }, epochs: { epoch: 6, syncs: true } });
        member.report.data.saving = { file_bytes: 0 };
      }
      await shows(page, '#mode dd', 'majority (linearizable)');
      await shows(page, '#mode dd', 'synchronous (--save-sync)');
      b.epochs.epoch = null;
      await shows(page, '#mode dd', 'majority not linearizable yet');
      a.majority.has_majority = false;
      await shows(page, '#mode dd', 'majority no quorum on a');
    });
    await check('members whose settings differ are named', async () => {
      Object.assign(b, { epochs: { syncs: false }, copies: 0 });
      Object.assign(c, { majority: undefined, epochs: undefined, copies: undefined });
      c.report.data.saving = undefined;
      await shows(page, '#mode dd', 'mixed: majority on a and b; default on c');
      await shows(page, '#mode dd', 'mixed: synchronous on a; asynchronous on b; off on c');
      await shows(page, '#mode dd', 'mixed: up to 1 on a; none on b; unknown on c');
    });
  });
  await visit({ members: 3, situation: 'ejected' }, async page => {
    await check('impaired members show the cause, and an ejected one is not joining', async () => {
      const states = () => lines(page, '#members td:nth-child(2)');
      assert.deepEqual(await states(), ['alive, ready stuck runtime', 'alive, ejected blocked port for calls', 'alive, ready']);
      await page.fill('#filter', 'ejected');
      assert.equal(await firstMember(page), 'c');
      await page.fill('#filter', 'joining');
      assert.deepEqual(await states(), []);
    });
    await check('a problem among the events is a sentence, and names its node', async () =>
      assert.equal(await page.locator('#events li > div').first().innerText(), 'c: this process was paused for 6692 ms'),
    );
  });
  await visit({ members: 12, situation: 'dead' }, async page => {
    await check('zones are shown, counted and sorted', async () => {
      assert.match(await text(page, '#members tbody tr:first-child'), /down\s+zone-3/);
      assert((await lines(page, '#figures dd')).includes('zone-1 4 of 4, zone-2 4 of 4, zone-3 3 of 4'));
      await page.selectOption('#sort', 'zone');
      assert.deepEqual((await lines(page, '.open')).slice(0, 4), ['a', 'd', 'g', 'j']);
    });
    await check('many joins are one sentence', async () => assert.match(await text(page, '#events'), /a, b, c and 9 more joined within/));
  });
  await visit({ members: 40, situation: 'moving' }, page =>
    check('values that move have a progress', async () => {
      await until(
        'no value has moved',
        () => text(page, '#moves'),
        shown => /left of [\d,]+, about .* to go/.test(shown),
      );
    }),
  );
  await visit({ members: 3, situation: 'calls_blocked' }, page =>
    check('calls a second come from two answers', async () => {
      await until(
        'no rate',
        () => text(page, '#figures'),
        shown => /Failed\/s\s+2\d/.test(shown),
      );
    }),
  );

  await visit({ members: 3, situation: 'well' }, page =>
    check('a cluster without zones, a front door, saved values, jobs, work or hot keys shows none of them', async () => {
      await page.locator('.open').first().click();
      assert.doesNotMatch(await text(page, 'body'), /zone|front door|application|requests|data files|on disk|jobs|who runs|hot keys/i);
    }),
  );
  await visit({ members: 6, situation: 'front', hash: `#token=${TOKEN}` }, async (page, { mock }) => {
    const column = async place => (await page.locator(`#front tbody tr > :nth-child(${place})`).allInnerTexts()).map(one => one.trim());
    const rates = async () => (await page.locator('#front tbody tr:first-child td').allInnerTexts()).slice(1, 5).map(Number);
    await check('the front door shows each application, and why one is ill', async () => {
      assert.deepEqual(await column(1), ['a', 'b', 'c', 'd', 'f', 'All 5']);
      assert.deepEqual(await column(2), ['healthy', 'leaving', 'healthy', 'none', 'unhealthy', '']);
      assert.match(await text(page, '#front'), /on f is unhealthy: \/health answers 500/);
      assert.match(await text(page, '#figures'), /Healthy applications\s+2 of 4/);
    });
    await check('requests a second are shown by outcome', async () => {
      await until('no rates', rates, shown => [200, 30, 20, 10].every((pace, i) => Math.abs(shown[i] - pace) <= 2));
      assert.equal(await page.locator('#front tbody tr:first-child .tone.error').count(), 2);
    });
    await check('the details of a member show its application, and how it saves', async () => {
      for (const [member, wanted] of Object.entries({
        a: /the disk keeps up.*3\.0\sMiB.*Application\s+healthy.*answered, \d+ refused/s,
        b: /not on disk for 1\smin 30\ss.*No space left on device.*Damaged at startup\s+4\.0\sKiB/s,
        d: /not loaded.*Waits for the values of\s+old-1/s,
        f: /Application\s+unhealthy\s*: \/health answers 500/,
      })) {
        const button = page.locator('.open', { hasText: member });
        await button.click();
        assert.match(await text(page, '#members .facts'), wanted);
        await button.click();
      }
    });
    await check('the search for keys says where requests go', async () => {
      await page.fill('#key', 'room-7');
      await page.press('#key', 'Enter');
      assert.match(await text(page, '#found li:first-child'), /^requests with this key go to the application at/);
    });
    await check('a phone shows the failed requests without scrolling', async () => {
      await page.setViewportSize({ width: 360, height: 700 });
      assert(await page.locator('#front .scroll').evaluate(table => table.scrollWidth <= table.clientWidth));
    });
    await check('the front door disappears with the last member that has one', async () => {
      mock.cluster.situation = 'well';
      await page.locator('#front-panel').waitFor({ state: 'hidden' });
    });
  });
  await visit({ members: 3, situation: 'load', width: 1920 }, async page => {
    const rows = table => lines(page, `${table} tbody tr`);
    await check('each member shows what it serves and its CPU use, and an earlier release shows dashes', async () => {
      const wanted = [/^a .*% (99|100|101) [23] % /, /^b .*% (1,99\d|2,00\d) 50 % /, /^c .*% – – /];
      await until(
        'no load',
        async () => (await rows('#members')).sort(),
        shown => wanted.every((row, i) => row.test(shown[i])),
      );
    });
    await check('a hot key is shown by its hash, and the only key of an idle member is not hot', async () =>
      assert.deepEqual(await rows('#hot'), ['5d1f0c0de5d1 chat b 1,500 75.0 %']),
    );
    await check('failed and slow requests are shown with their cause, the worst first', async () =>
      assert.deepEqual(await rows('#requests'), ['Redis incr b 300 300 0 WRONGTYPE', 'Redis eval a 40 0 4 up to 2,500 ms for its handler']),
    );
    await check('the shards of each member are shown as ranges, with those that wait, stop or fail', async () =>
      assert.deepEqual(await rows('#work'), [
        'orders a 5 of 8 0-3, 7 stopping: 4 overdue: 5',
        'orders b 0 of 8 waiting: 4-5 (12 s, for a) failing: 6',
        'report none 0 of 1',
      ]),
    );
    await check('each job is shown by its newest record, and those in trouble come first', async () =>
      assert.deepEqual(await rows('#jobs'), [
        'mail every 1m offered nowhere late due 1 min 30 s ago none',
        'backup every 1m has failed due in 20 s 40 s ago on a: exit status: 3',
        'export every 1m hangs running on a for 2 min 30 s none',
        'audit every 1m due in 20 s none',
      ]),
    );
    await check('hot keys, jobs and work fit a phone, and axe finds nothing serious', async () => {
      await page.setViewportSize({ width: 320, height: 700 });
      assert(!(await isWide(page)), 'the page is too wide');
      assert.deepEqual(await violations(page), []);
    });
  });
  for (const [scheme, width] of Object.entries({ light: 320, dark: 1280 })) {
    await visit({ members: 300, situation: 'front', scheme, width }, page =>
      check(`300 front doors: the ill application comes first, and axe finds nothing serious at ${width} pixels`, async () => {
        assert.equal(await text(page, '#front tbody tr:first-child th'), 'web-017');
        assert.equal(await page.locator('#front tbody tr').count(), 9);
        await page.locator('.open').first().click();
        assert(!(await isWide(page)), 'the page is too wide');
        assert.deepEqual(await violations(page), []);
      }),
    );
  }

  for (const width of [1280, 360]) {
    await visit({ members: 6, situation: 'hostile', width, hash: `#token=${TOKEN}` }, page =>
      check(`hostile text stays text, at ${width} pixels`, async () => {
        await unfold(page);
        await page.fill('#key', HOSTILE[0]);
        await page.press('#key', 'Enter');
        await page.locator('#found dl').waitFor();
        const shown = await page.locator('#members tbody tr:not(.more) bdi').allTextContents();
        for (const name of HOSTILE) assert(shown.includes(name.replace('\u202E', '\\u202e')), `${name} is not shown as it is`);
        for (const part of ['#mode', '#events', '#front', '#jobs', '#work', '#hot', '#members .facts']) assert((await text(page, part)).includes(HOSTILE[1]), `${part} lacks the reason`);
        assert.equal(await page.evaluate(() => globalThis.broken), undefined);
        assert.equal(await page.locator('img, iframe, object, a, body script ~ script').count(), 0);
        assert(!(await isWide(page)), 'the page is too wide');
      }),
    );
  }

  await visit({ members: 300, situation: 'dead' }, async page => {
    await check('300 members: problems come first', async () => assert.equal(await firstMember(page), 'web-017'));
    await check('300 members: the page stays small', async () =>
      assert((await page.locator('*').count()) < 3_500, `${await page.locator('*').count()} elements`),
    );
    await check('300 members: all of them can be shown, quickly', async () => {
      const took = await page.evaluate(async () => {
        const start = performance.now();
        [...document.querySelectorAll('#members button')].find(button => button.textContent === 'Show all 300').click();
        document.body.getBoundingClientRect();
        return performance.now() - start;
      });
      assert.equal(await page.locator('#members tbody tr').count(), 300);
      assert(took < 1_000, `it took ${took} ms`);
      assert((await page.locator('*').count()) < 12_000, `${await page.locator('*').count()} elements`);
    });
    await check('300 members: the filter finds one of them', async () => {
      await page.fill('#filter', 'web-299 role=web');
      assert.equal(await page.locator('#members tbody tr').count(), 1);
    });
  });
  await visit({ members: 300, situation: 'cut_off', scheme: 'dark' }, async page => {
    await check('300 members: the matrix shows only those with something to say', async () => {
      assert.equal(await page.locator('#beliefs tbody tr').count(), 2);
      assert.match(await text(page, '#beliefs tbody tr:first-child'), /web-017\s+suspect, no gossip\s+no gossip/);
    });
    await check('300 members: axe finds nothing serious', async () => assert.deepEqual(await violations(page), []));
  });

  await visit({ members: 3, situation: 'well', expect: /ERR_/ }, async (page, { mock }) => {
    await check('a node that does not answer is noticed, with the time of its last answer', async () => {
      mock.silent = true;
      await until(
        'the page says nothing',
        () => text(page, '#now'),
        shown => /a does not answer.*last answer came at \d\d:\d\d:\d\d/s.test(shown),
      );
      assert.match(await page.title(), /does not answer/);
    });
    await check('and also when it is back, with new counters', async () => {
      await page.evaluate(() => {
        globalThis.same = true;
      });
      mock.cluster.events = mock.cluster.events.slice(-3);
      mock.silent = false;
      await until(
        'the page says nothing',
        () => text(page, '#now'),
        shown => shown.startsWith('All well'),
      );
      await until(
        'old events stay',
        () => page.locator('#events li:not(.day)').count(),
        count => count === 3,
      );
      assert(await page.evaluate(() => globalThis.same), 'the page was loaded again');
    });
  });

  await visit({ members: 3, situation: 'well', expect: /503/ }, async (page, { mock }) => {
    await check('a node that answers with an error says why', async () => {
      mock.refusal = 'this node is leaving the cluster\n';
      await until(
        'the page says nothing',
        () => text(page, '#summary'),
        shown => shown.endsWith('a: this node is leaving the cluster'),
      );
    });
  });

  await visit({ members: 3, situation: 'well' }, async (page, { mock }) => {
    const asked = () => mock.requests.filter(request => request === 'GET /cluster').length;
    const stays = async seconds => {
      const before = asked();
      await page.waitForTimeout(seconds * 1_000);
      return asked() - before;
    };
    await check('the page asks every two seconds, keeps the focus, and rests when it is hidden or paused', async () => {
      await page.locator('.open').nth(1).focus();
      await until('it does not ask', asked, count => count > 3);
      assert.equal(await page.evaluate(() => document.activeElement.textContent), 'b');
      const hide = hidden =>
        page.evaluate(hidden => {
          Object.defineProperty(document, 'hidden', { value: hidden, configurable: true });
          document.dispatchEvent(new Event('visibilitychange'));
        }, hidden);
      await hide(true);
      assert((await stays(3)) <= 1, 'it asks while it is hidden');
      await hide(false);
      await page.click('#pause');
      assert((await stays(3)) <= 1, 'it asks while it is paused');
    });
  });

  await visit({ members: 3, situation: 'well', path: 'behind-a-proxy/', hash: `#token=${TOKEN}` }, async (page, { mock }) => {
    await check('this node can be cordoned and uncordoned, also behind the path of a proxy', async () => {
      await page.click('#cordon');
      await page.click('#sure button[value=""]');
      assert(!mock.cluster.cordoned, 'it was cordoned although the answer was no');
      await page.click('#cordon');
      await page.click('#sure-yes');
      await page.locator('#uncordon:enabled').click();
      assert(mock.cluster.cordoned);
      await page.click('#sure-yes');
      await page.locator('#cordon:enabled').waitFor();
      assert(!mock.cluster.cordoned);
    });
    await check('each control acts on the chosen member', async () => {
      mock.orders.length = 0;
      await page.selectOption('#target', 'c');
      await page.check('#keep');
      await page.fill('#weight', '3');
      for (const [sent, button] of ['#cordon', '#weigh button', '#log button', '#leave'].entries()) {
        await page.click(button);
        await page.click('#sure-yes');
        await until('no order arrives', () => mock.orders.length, count => count > sent);
      }
      assert.deepEqual(mock.orders, [
        { member: 'c', order: 'cordon', keep: true },
        { member: 'c', order: 'weigh', weight: 3 },
        { member: 'c', order: 'log', level: 'debug' },
        { member: 'c', order: 'leave' },
      ]);
    });
  });
  await visit({ members: 3, situation: 'well', hash: '#token=wrong', expect: /401/ }, page =>
    check('a wrong token is refused and forgotten', async () => {
      await page.locator('#token').waitFor();
      assert.match(await text(page, '#admin-message'), /refuses this token/);
      assert.equal(await page.evaluate(() => sessionStorage.length), 0);
    }),
  );
}

await check('the browser logged no errors', () => assert.deepEqual([...new Set(complaints)], []));
await check('no request went to another origin', () => assert.deepEqual([...foreign], []));
await browser.close();
if (failed.length) console.log(`These checks failed: ${failed.join('; ')}`);
process.exit(failed.length ? 1 : 0);
