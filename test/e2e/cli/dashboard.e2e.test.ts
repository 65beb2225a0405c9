/**
 * Opens the dashboard in a real browser, as a new user would: it updates live, shows a kill, and shows the
 * cluster recovering.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import type { ClusterStatus } from '#dashboard/contract.ts'
import { findListenerPid } from '#io/node/process/listener.ts'
import { freePort } from '#test/support/free-port.ts'
import { type Page, startBrowser } from '#test/support/browser.ts'
import { makeAuthority } from '#test/support/certificates.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
const TOKEN = 'a token of 20 letters'
/** Records every title, because a replica may restart so quickly that polling never sees it down. */
const KEEP_TITLES = `
  titles = []
  new MutationObserver(() => titles.push(document.title))
    .observe(document.querySelector('title'), { childList: true })`

/** Waits until the text of an element matches. */
const waitForText = (page: Page, selector: string, text: RegExp): Promise<string> =>
  waitFor(`${selector} with ${text}`, WAIT_MS, async () => {
    const seen = String(await page.evaluate(`document.querySelector('${selector}')?.textContent`))
    return text.test(seen) ? seen : undefined
  })

/** Waits until an expression is true in the page. */
const waitForExpression = (page: Page, expression: string): Promise<true> =>
  waitFor(expression, WAIT_MS, async () => (await page.evaluate(expression)) === true || undefined)

test('the dashboard shows the timeline of each block, and the effects of a kill and a reorg', {
  ...needs('anvil', 'chromium'),
  timeout: scaled(400_000),
}, async (t) => {
  const ports = ['--port', String(await freePort()), '--dashboard-port', String(await freePort())]
  const dev = new DroverProcess('dev', '--replicas', '2', ...ports)
  t.after(() => dev.stop())
  const { page: url, gateway: address } = (await dev.start()) as { page: string; gateway: string }
  const browser = await startBrowser()
  try {
    const page = await browser.open(url, { width: 1280, scheme: 'light' })
    await waitForText(page, '#verdict h1', /^Healthy$/)
    await waitForText(page, '#block-summary', /^Block [\d,]+ · \d+ transactions? · .* · served after \d+ ms$/)
    await waitForText(page, '#traffic', /eth_call/)
    // The master, two replicas and the gateway each have a block.
    await waitForExpression(page, `document.querySelectorAll('#columns .column .dot').length >= 4`)

    await page.evaluate(KEEP_TITLES)
    await page.evaluate(`document.querySelector('[data-kill=r2]').click()`)
    const worst = await waitFor('a title that names r2', WAIT_MS, async () => {
      const titles = (await page.evaluate('JSON.stringify(titles)')) as string
      return (JSON.parse(titles) as string[]).find((title) =>
        /^▲ Drover: Replica r2 is (down|catching up)/.test(title),
      )
    })
    assert.ok(worst)
    await waitForText(page, '#verdict h1', /^Healthy$/)

    await page.evaluate(`document.querySelector('[data-reorg]').click()`)
    await waitForText(
      page,
      '#events',
      /Reorg replaced 3 blocks\. The served head (stayed at|advanced to) block [\d,]+\./,
    )
    const struck = await page.evaluate(`document.querySelectorAll('#columns .column.reorged').length`)
    assert.equal(struck, 3)

    const gateway = findListenerPid(address) as number
    process.kill(gateway, 'SIGSTOP')
    const dimmed = `getComputedStyle(document.querySelector('#stats')).opacity`
    const title = `document.querySelector('#verdict h1').textContent`
    await waitForExpression(page, `${title} === 'Gateway is down' && ${dimmed} < 1`)
    process.kill(gateway, 'SIGCONT')
    await waitForExpression(page, `${title} === 'Healthy' && ${dimmed} === '1'`)

    await dev.stop()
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
  const [open, tls] = [
    ['--host', '0.0.0.0'],
    ['--https-cert', cert, '--https-key', key],
  ]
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
