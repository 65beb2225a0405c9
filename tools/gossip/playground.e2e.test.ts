import assert from 'node:assert/strict'
import { test } from 'node:test'
import { play } from '#sim/gossip/playground.ts'
import { startBrowser } from '#test/support/browser.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { servePlayground } from './playground-server.ts'

const VIEW = { width: 1_200, scheme: 'light' } as const
const KINDS = ['add', 'add', 'add', 'cycle', 'broadcast', 'slow', 'broadcast', 'kill'] as const

test(
  'the playground produces the same event log in Chromium as in Node for the same seed',
  needs('chromium'),
  async (t) => {
    const server = await servePlayground(0)
    t.after(() => server.close())
    const browser = await startBrowser()
    t.after(() => browser.close())
    const page = await browser.open(server.url, VIEW)
    const click = (id: string) => page.evaluate(`document.getElementById('${id}').click()`)
    const shown = () => page.evaluate("document.getElementById('log').textContent")
    const logOf = (seed: string, end?: number): string =>
      play({ seed, preset: 'article', mode: 'tree', actions: KINDS.map((kind) => ({ kind, node: 5 })) })
        .slice(0, end)
        .flatMap(({ log }) => log)
        .join('\n')
    await waitFor(
      'ten nodes',
      60_000,
      async () => (await page.evaluate("document.querySelectorAll('.node').length")) === 10 || undefined,
    )

    for (const kind of [...KINDS, 'end']) await click(kind)
    assert.equal(await shown(), logOf('1'))
    assert.notEqual(logOf('2'), logOf('1'))
    for (let i = 0; i < 5; i++) await click('back')
    assert.equal(await shown(), logOf('1', -5))

    const sums = await browser.open(`${server.url}/topologies.html`, VIEW)
    await waitFor(
      'the links of a mesh',
      60_000,
      async () =>
        /full mesh\s+120\s[^]*full mesh\s+4,950\s/.exec(
          String(await sums.evaluate('document.body.innerText')),
        ) ?? undefined,
    )
    assert.deepEqual([...page.errors, ...sums.errors], [])
  },
)
