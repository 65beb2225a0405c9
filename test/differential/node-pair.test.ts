import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Reply, startRpcServer } from '#test/support/rpc-server.ts'
import { createNodePair, type Outcome } from './node-pair.ts'

type ReplyAt = (version: number) => Reply

const failure = (message: string): Reply => ({ error: { code: -32_000, message } })
const trace: ReplyAt = (version) => ({ result: [{ blockHash: version }] })

/**
 * Compares a read of the pending block on a chain that stands still. In each of the first `rebuilds` attempts, the
 * node rebuilds that block between the two responses.
 */
async function compare(t: TestContext, rebuilds: number, ...sides: ReplyAt[]): Promise<Outcome['kind']> {
  let version = 0
  let reads = 0
  const [geth = '', gateway = ''] = await Promise.all(
    sides.map(async (replyAt) => {
      const server = await startRpcServer('http', ({ method, params }) => {
        if (method === 'eth_getBlockByNumber')
          return { result: params[0] === 'pending' ? { timestamp: version } : { hash: '0x01' } }
        const reply = replyAt(version)
        if (++reads % 2 === 1 && version < rebuilds) version++
        return reply
      })
      t.after(() => server.stop())
      return server.url
    }),
  )
  const archive = await startRpcServer('http', () => ({ result: null }))
  t.after(() => archive.stop())
  const pair = createNodePair({ geth, replica: gateway, gateway }, [], { attached: { archive: archive.url } })
  return (await pair.compare({ method: 'debug_getRawHeader', params: ['pending'] }, 'gateway')).kind
}

test('a request is repeated if geth rebuilds its pending block between the two responses', async (t) => {
  const replies: ReplyAt[] = [
    trace,
    (version) => failure(`missing trie node ${version} (path )`),
    (version) => failure(`header #[${version} 7] not found`),
    (version) => failure(`block #[${version} 7] not found`),
  ]
  for (const replyAt of replies)
    assert.equal(await compare(t, 3, replyAt, replyAt), 'same', JSON.stringify(replyAt(0)))
})

test('a response about an earlier pending block is a difference, however often geth rebuilds it', async (t) => {
  for (const rebuilds of [0, 3, Infinity])
    assert.equal(await compare(t, rebuilds, trace, () => trace(-1)), 'different')
})
