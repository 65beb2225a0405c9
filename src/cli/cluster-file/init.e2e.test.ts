import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposableSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { presetGenesisHash } from '#ethereum/chain/fork/presets.ts'
import { DroverProcess } from '#test/support/drover-process.ts'

test('init writes nothing until the file of --chain exists', async () => {
  using scratch = mkdtempDisposableSync(join(tmpdir(), 'drover-init-'))
  const chain = join(scratch.path, 'genesis.json')
  const init = () =>
    DroverProcess.run('init', '--client', 'ipc:/geth.ipc', '--chain', chain, '--dir', scratch.path)
  assert.match((await init()).output, /genesis\.json is neither.*options\/invalid/)
  assert.deepEqual(readdirSync(scratch.path), [])
  writeFileSync(chain, JSON.stringify({ config: { chainId: 7 }, alloc: {} }))
  const { code, output } = await init()
  assert.equal(code, 0, output)
})

test("init names a public chain only if the node has that chain's genesis block too", async (t) => {
  let hash: string | undefined
  const node = createServer((request, response) => {
    request.once('data', (body) => {
      const result = String(body).includes('eth_chainId') ? '0x2105' : { hash }
      response.end(JSON.stringify({ jsonrpc: '2.0', id: 1, result }))
    })
  })
  await once(node.listen(0, '127.0.0.1'), 'listening')
  t.after(() => node.close())
  const url = `http://127.0.0.1:${(node.address() as AddressInfo).port}`

  for (const [genesis, chain] of [
    [presetGenesisHash('base'), /^chain: "?base\b/m],
    [`0x${'11'.repeat(32)}`, /^chain: "?8453\b/m],
  ] as const) {
    using scratch = mkdtempDisposableSync(join(tmpdir(), 'drover-init-'))
    hash = genesis
    const { code, output } = await DroverProcess.run('init', '--client', url, '--dir', scratch.path)
    assert.equal(code, 0, output)
    assert.match(readFileSync(join(scratch.path, 'drover.yaml'), 'utf8'), chain)
  }
})
