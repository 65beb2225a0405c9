/**
 * Opens the dashboard in a real browser, as a new user would: it updates live, its buttons stop the node and
 * kill members while reads go on, and it shows the cluster recovering.
 */
import assert from 'node:assert/strict'
import { exec, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { promisify } from 'node:util'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { ownRelease } from '#service/runtime/release.ts'
import { freePort } from '#test/support/free-port.ts'
import { type Page, startBrowser } from '#test/support/browser.ts'
import { makeAuthority } from '#test/support/certificates.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
const TOKEN = 'a token of 20 letters'

/** Waits until the text of an element matches. */
const waitForText = (page: Page, selector: string, text: RegExp): Promise<string> =>
  waitFor(`${selector} with ${text}`, WAIT_MS, async () => {
    const seen = String(await page.evaluate(`document.querySelector('${selector}')?.textContent`))
    return text.test(seen) ? seen : undefined
  })

/** Waits until an expression is true in the page. */
const waitForExpression = (page: Page, expression: string): Promise<true> =>
  waitFor(expression, WAIT_MS, async () => (await page.evaluate(expression)) === true || undefined)

/** Waits for the button with this label, and clicks it. */
const click = (page: Page, label: string): Promise<true> =>
  waitForExpression(
    page,
    `[...document.querySelectorAll('#faults button')].some((button) => button.textContent === '${label}' && !button.click())`,
  )

/** Checks that the example request succeeds as pasted, without a retry, and that the generated reads are served too. */
async function assertReadsGoOn(page: Page, gateway: string): Promise<void> {
  const example = await waitForText(page, '#example-request', /^curl /)
  for (let i = 0; i < 4; i++) assert.match((await promisify(exec)(example)).stdout, /"result":"0x[1-9a-f]/)
  const served = async (): Promise<number> => {
    const metrics = await (await fetch(`${gateway}/metrics`)).text()
    const counts = metrics.matchAll(
      /^drover_gateway_calls_total\{method="eth_call",source="(?:replica|cache)"\} (\d+)/gm,
    )
    return [...counts].reduce((sum, [, count]) => sum + Number(count), 0)
  }
  const before = await served()
  await waitFor('generated reads', WAIT_MS, async () => (await served()) > before + 1 || undefined)
}

/** Checks that the added replica has no copy of the state, and that the gateway routes requests to it. */
async function assertServesOnDemand(gateway: string): Promise<void> {
  await waitFor('a routable on-demand replica', WAIT_MS, async () => {
    const added = (await fetchStatus(gateway)).replicas.find(({ id }) => id === 'od1')
    return (added?.isOnDemand && added.hasPartialState && added.routable) || undefined
  })
}

test('the dashboard shows the timeline of each block, and the effects of its buttons', {
  ...needs('anvil', 'chromium'),
  timeout: scaled(400_000),
}, async (t) => {
  const ports = ['--port', String(await freePort()), '--dashboard-port', String(await freePort())]
  const dev = new DroverProcess('dev', ...ports)
  t.after(() => dev.stop())
  const { page: url } = (await dev.start()) as { page: string }
  const urlOf = (id: string): string =>
    new RegExp(`^  ${id} +(\\S+)`, 'm').exec(dev.log)?.[1] ?? assert.fail(dev.log)
  const browser = await startBrowser()
  try {
    const page = await browser.open(url, { width: 1280, scheme: 'light' })
    await waitForText(page, '#verdict h1', /^Healthy$/)
    await waitForText(page, '#block-summary', /^Block [\d,]+ · \d+ transactions? · .* · served after \d+ ms$/)
    await waitForText(page, '#traffic', /eth_call/)
    // The master, two replicas and the gateway each have a block.
    await waitForExpression(page, `document.querySelectorAll('#columns .column .dot').length >= 4`)

    await waitForText(page, '#members', /m1masterm2master.*gateways2 of 2/)
    await waitForText(
      page,
      '#reads',
      /100 % of [\d,]+ reads.*replica [1-9].*node 0 %.*No differences in [\d,]+ reads/,
    )
    assert.match(await waitForText(page, '#resources', /gateway avg of 2/), /^RoleCPU coresMemoryDiskmaster/)
    await waitForText(page, '#resources', /feed\W+[\d.]+ [kKM]B$/)
    await waitForText(page, '#chain', /^chain 31337 · anvil [\d.]+ · .* old$/)
    assert.equal(await waitForText(page, '#release', /\d/), ownRelease())
    const links = (await page.evaluate('[...document.links].map(({ href }) => href)')) as string[]
    assert.deepEqual(
      await Promise.all(links.map(async (link) => (await fetch(link)).status)),
      [200, 200, 200],
    )

    await click(page, 'Stop the node')
    await waitForText(page, '#verdict h1', /^Node is down$/)
    await assert.rejects(fetch(urlOf('node')))
    await assertReadsGoOn(page, urlOf('g1'))
    const headText = `document.querySelector('#stats dd').textContent`
    const stoppedAt = Number(await page.evaluate(headText))
    await click(page, 'Start the node')
    await waitForExpression(page, `Number(${headText}) > ${stoppedAt + 2}`)
    await waitForText(page, '#verdict h1', /^Healthy$/)

    const coordinator = (await waitForText(page, '#cluster td:has(small)', /^g\d coordinates/)).slice(0, 2)
    const survivor = urlOf(coordinator === 'g1' ? 'g2' : 'g1')
    await click(page, 'Kill replica r2')
    await waitForText(page, '#verdict h1', /^Replica r2 is down$/)
    await click(page, `Kill gateway ${coordinator}`)
    await waitForText(page, '#verdict h1', new RegExp(`^Gateway ${coordinator} is down$`))
    await assertReadsGoOn(page, survivor)
    for (const name of ['replica r2', `gateway ${coordinator}`]) await click(page, `Start ${name}`)
    await waitForText(page, '#verdict h1', /^Healthy$/)

    await click(page, 'Add an on-demand replica')
    await waitForText(page, '#events', /Replica od1 has joined\./)
    await waitForText(page, '#verdict h1', /^Healthy$/)
    await assertServesOnDemand(urlOf('g1'))
    await click(page, 'Remove the on-demand replica')
    await waitForText(page, '#events', /Replica od1 has left\./)
    const gapBelowEvents = `['section:has(> #events)', '#events']
      .map((selector) => document.querySelector(selector).getBoundingClientRect().bottom)
      .reduce((panel, list) => panel - list)`
    assert.ok(Number(await page.evaluate(gapBelowEvents)) < 20, 'the events fill their panel')

    await click(page, 'Reorg 3 blocks')
    // The columns may have scrolled away by the time that the event appears.
    await waitForExpression(page, `document.querySelectorAll('#columns .column.reorged').length === 3`)
    await waitForText(
      page,
      '#events',
      /Reorg replaced 3 blocks\. The served head (stayed at|advanced to) block [\d,]+\./,
    )

    for (const id of ['g1', 'g2']) await click(page, `Kill gateway ${id}`)
    const dimmed = `getComputedStyle(document.querySelector('#stats')).opacity`
    const title = `document.querySelector('#verdict h1').textContent`
    await waitForExpression(page, `${title} === 'All gateways are down' && ${dimmed} < 1`)
    for (const id of ['g1', 'g2']) await click(page, `Start gateway ${id}`)
    await waitForExpression(page, `${title} === 'Healthy' && ${dimmed} === '1'`)

    await click(page, 'Stop the node') // a suspended anvil must exit too
    await waitForText(page, '#faults', /Start the node/)
    assert.equal(await dev.kill('SIGTERM'), 0)
    assert.doesNotMatch(dev.log, /did not stop in time/)
    await waitForText(page, '#verdict h1', /^Disconnected from the dashboard server$/)
    const broken = page.errors.filter((error) => !error.includes('/stream'))
    assert.deepEqual(broken, [])

    let rejected = 0
    const proxy = createServer((request, response) => {
      if (request.url === '/stream') rejected++
      response.writeHead(502, { connection: 'close' }).end()
    })
    t.after(() => proxy.close().closeAllConnections())
    proxy.listen(Number(new URL(url).port), '127.0.0.1')
    await waitFor('the dashboard to retry after a 502', WAIT_MS, () => rejected > 1 || undefined)
  } finally {
    await browser.close()
  }
})

test('remote access to the dashboard requires TLS and a token', {
  ...needs('openssl'),
  timeout: scaled(200_000),
}, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-page-'))
  const { cert, key, ca } = makeAuthority(dir, 'test').issue('localhost')
  const token = join(dir, 'token')
  writeFileSync(token, `${TOKEN}\n`)
  const open = ['--host', '0.0.0.0']
  const tls = ['--https-cert', cert, '--https-key', key]
  const rejections = [open, [...open, ...tls], [...open, '--dashboard-token-file', token]]
  for (const args of rejections) {
    const { code, output } = await DroverProcess.run('dashboard', ...args)
    assert.notEqual(code, 0)
    assert.match(output, /add --https-cert, --https-key and --dashboard-token-file, or omit --host/)
  }
  const port = String(await freePort())
  const dashboard = new DroverProcess(
    'dashboard',
    '--port',
    port,
    ...open,
    ...tls,
    '--dashboard-token-file',
    token,
  )
  try {
    await dashboard.start()
    const read = (...headers: readonly string[]): string => {
      const url = `https://localhost:${port}/status.json`
      const { stdout } = spawnSync('curl', ['-s', '--cacert', ca, ...headers, url], { encoding: 'utf8' })
      return stdout
    }
    assert.match(read(), /<form method="post" action="\/login">/)
    const status = JSON.parse(read('-H', `Authorization: Bearer ${TOKEN}`)) as ClusterStatus
    assert.equal(status.dev, null, 'the dashboard must offer no fault injection')
  } finally {
    await dashboard.stop()
    rmSync(dir, { recursive: true })
  }
})
