/** Tests the pending transaction listener against real nodes, over each transport that they offer. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createSocketClient } from '#service/runtime/client-address.ts'
import { Fault } from '#base/lib/fault.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { silent } from '#base/io/logger.ts'
import type { WebSocketClient } from '#base/io/net/web-socket.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { createPendingListener } from '#master/pending/listen.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Anvil } from '#test/support/anvil.ts'

const WAIT_MS = 30_000
const noSocket: WebSocketClient = {
  connect: () => Promise.reject(new Fault('net/unreachable', 'this node has no WebSocket')),
}

/** Collects the announcements of the node at this address. */
async function listenTo(url: string, webSocket = createSocketClient()) {
  const clock = createClock()
  const random = createRandom()
  const http = createHttpClient()
  const deps = { clock, random, http, webSocket, log: silent }
  const client = createExecutionClient({ url, timeoutMs: 5_000 }, deps)
  const received: string[] = []
  const stop = new AbortController()
  const begun = Promise.withResolvers<void>()
  const ended = createPendingListener({ url, timeoutMs: 5_000 }, { ...deps, client })(
    {
      form: 'full',
      onSubscribed: begun.resolve,
      onTransaction: (hash) => received.push(hash),
    },
    stop.signal,
  )
  await begun.promise
  return {
    received,
    async [Symbol.asyncDispose]() {
      stop.abort()
      await ended
      http.close()
    },
  }
}

test(
  'the pending listener receives each anvil transaction once, over WebSocket and over plain HTTP',
  needs('anvil'),
  async () => {
    const anvil = await Anvil.plain('--no-mining')
    const [from, to] = await anvil.rpc<string[]>('eth_accounts')
    const send = (): Promise<string> => anvil.rpc('eth_sendTransaction', { from, to, value: '0x1' })
    try {
      for (const webSocket of [createSocketClient(), noSocket]) {
        await using listener = await listenTo(anvil.http, webSocket)
        const hashes = [await send(), await send(), await send()]
        await waitFor(
          'all transactions to be received',
          WAIT_MS,
          async () => listener.received.includes(hashes[2] ?? '') || undefined,
        )
        assert.deepEqual(listener.received.slice(-3), hashes)
      }
    } finally {
      await anvil.stop()
    }
  },
)

test('the pending listener receives a transaction again when geth reorgs its block out', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async () => {
  const wallet = new Wallet('pending')
  const net = await Devnet.start({ alloc: { [wallet.address]: { balance: '0xde0b6b3a7640000' } } })
  const [node] = net.nodes
  assert.ok(node)
  const send = async (): Promise<string> => {
    const raw = await wallet.sign({ to: wallet.address })
    return (await node.rpc('eth_sendRawTransaction', raw)) as string
  }
  try {
    await using listener = await listenTo(node.webSocket)
    const hash = await send()
    const times = (): number => listener.received.filter((one) => one === hash).length
    // geth's pool updates in the background: it announces a transaction late, and may skip a short-lived
    // head.
    await waitFor('it is announced', WAIT_MS, () => times() > 0 || undefined)
    const { parentHash } = await net.produce({ txs: 'pool' })
    await waitFor('it has left the pool', WAIT_MS, async () => {
      const { pending } = (await node.rpc('txpool_status')) as { pending: string }
      return Number(pending) === 0 || undefined
    })
    const sibling = await net.build(node, { parent: parentHash })
    await net.importBlock(node, sibling)
    await net.setHead(node, sibling.hash)
    await waitFor('it is announced again', WAIT_MS, async () => times() > 1 || undefined)
    assert.equal(times(), 2)
  } finally {
    await net.stop()
  }
})
