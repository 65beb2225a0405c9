import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import test from 'node:test'
import { type Page, startBrowser } from '#test/support/browser.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const ROOT = join(import.meta.dirname, '..')
const BASE = '/drover/'
const PHONE = { width: 390, scheme: 'light' } as const
const TYPES: Record<string, string> = { '.html': 'text/html', '.js': 'text/javascript', '.css': 'text/css' }

test('the documentation site has working links, diagrams and search', needs('chromium'), async (t) => {
  const out = mkdtempSync(join(tmpdir(), 'drover-site-'))
  t.after(() => rmSync(out, { recursive: true }))
  execFileSync(process.execPath, ['tools/site.ts', '--base', BASE, '--out', out], { cwd: ROOT })
  assertLinksResolve(out)
  assert.match(readFileSync(join(out, 'index.html'), 'utf8'), /Read replicas[^]*<img src="[^"]*overview/)
  assert.ok(existsSync(join(out, 'internals/feed.html')), 'the site has the pages that the sidebar omits')
  const [sidebar = ''] =
    /<aside class="VPSidebar[^]*?<\/aside>/.exec(readFileSync(join(out, 'reference/cli.html'), 'utf8')) ?? []
  assert.match(sidebar, /reference\/runbooks/)
  assert.doesNotMatch(sidebar, /internals\/feed/)

  const server = createServer(({ url = '' }, response) => {
    const file = join(out, url.slice(BASE.length))
    if (!existsSync(file)) return void response.writeHead(404).end()
    response.writeHead(200, { 'content-type': TYPES[extname(file)] ?? 'application/octet-stream' })
    response.end(readFileSync(file))
  }).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  const browser = await startBrowser()
  t.after(() => browser.close())
  const { port } = server.address() as AddressInfo
  const page = await browser.open(`http://127.0.0.1:${port}${BASE}concepts/architecture.html`, PHONE)

  await until(page, "document.querySelectorAll('.diagram-light svg').length === 2")
  assert.equal(await page.evaluate('document.documentElement.scrollWidth'), PHONE.width)

  // The button does nothing until the page's script has started.
  await until(
    page,
    "document.querySelector('#localsearch-input') !== null || document.querySelector('#local-search button').click()",
  )
  await page.evaluate(`{
    const input = document.querySelector('#localsearch-input')
    input.value = 'X-Min-Block'
    input.dispatchEvent(new Event('input'))
  }`)
  const result = `document.querySelector('a.result[href*="develop/consistency.html#x-min-block"]')`
  await until(page, `${result} !== null`)
  await page.evaluate(`${result}.click()`)
  await until(page, "document.querySelector('main h1').textContent.startsWith('Consistency')")
  assert.deepEqual(page.errors, [])
})

/** Follows every link from the front page on. Unlike the link check of the Markdown, this sees the generator's anchors. */
function assertLinksResolve(out: string): void {
  const pathOf = ({ pathname }: URL) => pathname.slice(BASE.length).replace(/(^|\/)$/, '$1index.html')
  const pages = new Map([['index.html', readFileSync(join(out, 'index.html'), 'utf8')]])
  for (const [from, html] of pages) {
    for (const [, href = ''] of html.matchAll(/<a [^>]*?href="(?![a-z]+:)([^"]+)"/g)) {
      const url = new URL(href, `http://site${BASE}${from}`)
      const path = pathOf(url)
      assert.ok(existsSync(join(out, path)), `${from} links to ${href}`)
      const target = pages.get(path) ?? readFileSync(join(out, path), 'utf8')
      pages.set(path, target)
      const id = decodeURIComponent(url.hash.slice(1))
      assert.ok(id === '' || target.includes(` id="${id}"`), `${from} links to ${href}`)
    }
  }
  assert.ok(pages.has('source/clients/viem.ts.html'), 'a link that leaves the docs leads to a page')
}

function until(page: Page, condition: string): Promise<unknown> {
  return waitFor(condition, 60_000, async () => (await page.evaluate(condition)) === true || undefined)
}
