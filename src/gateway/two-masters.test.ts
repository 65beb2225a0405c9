import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { bodyToBytes } from '#base/io/net/http.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMemoryTransport, type MemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { startMasterLink } from '#master/forwarding/master-link.ts'
import { watchClient } from '#master/forwarding/watched-client.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { GATEWAY_DEFAULTS } from '#gateway/testing/defaults.ts'
import { startGateway } from './gateway.ts'
import { createPoolClient, PoolChain, type PoolClient, rawTransaction } from './testing/pool-client.ts'
import { block, headAt, SECRET, startStubReplica } from './testing/stub-replica.ts'

const MASTERS = ['master-0:1', 'master-1:1'] as const
const BLOCK_MS = 500
/** The block range during which one master is faulty. */
const FAILURE_FROM = 8
const FAILURE_TO = 28

/**
 * Starts a gateway in front of a stub replica and two production master links, whose nodes take
 * turns building the blocks of one chain.
 */
async function rig() {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const scope = openScope('test')
  const chain = new PoolChain(100)
  const clients = MASTERS.map(() => createPoolClient(chain, clock))
  for (const [i, client] of clients.entries()) startMaster(MASTERS[i] as string, client)
  const replica = await startStubReplica({ address: 'replica:1', at: headAt(0) }, { transport, clock })
  replica.respond = (body, { head }) => respondAt(chain, fromUtf8(body), head)
  const gateway = startGateway(
    {
      ...GATEWAY_DEFAULTS,
      id: 'test',
      secret: SECRET,
      bodyBytesMax: 10_000,
      requestTimeMaxMs: 30_000,
      callerRequestsMax: 512,
      requestsInFlightMax: 100,
      requestsQueuedMax: 100,
    },
    {
      transport,
      clock,
      log: silent,
      meter: createMeterRegistry(),
      directory: createDirectory({ replica: ['replica:1'], master: MASTERS }),
      random: { bytes: (n) => new Uint8Array(n), unit: () => 0.5 },
    },
    scope,
  )
  const call = async (method: string, ...params: readonly unknown[]) => {
    const { signal } = new AbortController()
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const headers = { 'content-type': 'application/json' }
    const request = { method: 'POST', target: '/', headers, body, remote: '192.0.2.1', signal }
    return JSON.parse(fromUtf8(bodyToBytes(await gateway.handle(request)))) as {
      readonly result?: string
      readonly error?: { readonly code: number; readonly message: string }
    }
  }
  /** Builds the next block at a node that is healthy and at the head. */
  const buildBlock = (able: readonly PoolClient[]): void => {
    chain.build((able[chain.number % able.length] as PoolClient).pool)
    replica.apply(headAt(chain.number - 100, block(chain.number)))
  }
  await clock.advance(200)
  return { clock, transport, scope, chain, clients, call, buildBlock }

  function startMaster(address: string, execution: PoolClient): void {
    const client = watchClient(execution, clock)
    let clientNumber = execution.head()
    const identity = { cluster: 'test', chainId: 1337n, genesisHash: block(0).hash, generation: 1, feed: '' }
    const now = () => {
      if (!execution.hangs()) clientNumber = execution.head()
      return {
        isDraining: false,
        applied: 0,
        decided: [],
        isMaintained: false,
        isDevNode: false,
        clientNumber,
        behind: chain.number - clientNumber,
        leader: undefined,
        conditions: [],
      }
    }
    // Poll as the master's follower does.
    scope.spawn('poll', async (signal) => {
      for (;;) {
        await client.request('eth_getTransactionCount', []).catch(() => {}) // it timed out
        await clock.sleep(250, signal)
      }
    })
    startMasterLink(
      { id: address, link: address, secret: SECRET, forwardedCallsMax: 32 },
      {
        statusSource: { joined: Promise.resolve(identity), now, onChange: () => () => {} },
        client,
        transport,
        clock,
        random: createPrng(address),
        log: silent,
        metrics: createMasterMetrics(createMeterRegistry()),
      },
      scope,
    )
  }
}

/**
 * Responds as a replica would, with the receipts and nonces of its blocks. Reads of `pending` are left to
 * masters.
 */
function respondAt(chain: PoolChain, text: string, head: HeadContext) {
  const parsed = JSON.parse(text) as Asked | readonly Asked[]
  const calls = Array.isArray(parsed) ? (parsed as readonly Asked[]) : [parsed as Asked]
  const items = calls.map(({ id, method, params }): ResponseItem => {
    if (params.includes('pending'))
      return { kind: 'forward', reason: 'pending', blocks: [], otherwise: '{"error":{"code":-32005}}' }
    const includedIn = chain.blockNumberOf(String(params[0]), head.head.number)
    const receipt = includedIn === undefined ? null : { blockNumber: `0x${includedIn.toString(16)}` }
    const nonce = `0x${chain.nonceAt(head.head.number).toString(16)}`
    const result = method === 'eth_getTransactionReceipt' ? receipt : nonce
    return { kind: 'responded', json: JSON.stringify({ jsonrpc: '2.0', id, result }) }
  })
  return { batch: Array.isArray(parsed), items, block: head.head }
}
interface Asked {
  readonly id: unknown
  readonly method: string
  readonly params: readonly unknown[]
}

interface Failure {
  readonly begin: (client: PoolClient, transport: MemoryTransport, address: string) => void
  readonly end: (client: PoolClient, transport: MemoryTransport, address: string) => void
}

const FAILURES: Readonly<Record<string, Failure>> = {
  'has a node that hangs': { begin: (client) => client.hang(), end: (client) => client.heal() },
  'is paused': {
    begin: (_, transport, address) => transport.stall(address),
    end: (_, transport, address) => transport.heal(address),
  },
  'is cut off without a reset': {
    begin: (_, transport, address) => transport.partition(address),
    end(_, transport, address) {
      transport.cut(address)
      transport.heal(address)
    },
  },
  'has a node 20 blocks behind': {
    begin: (client) => (client.behind = 20),
    end: (client) => (client.behind = 0),
  },
}

for (const [name, failure] of Object.entries(FAILURES))
  test(`the gateway loses none of 1,000 transactions while a master ${name}, and reads of pending stay fast`, async () => {
    const { clock, transport, scope, chain, clients, call, buildBlock } = await rig()
    const sent: string[] = []
    const readMs: number[] = []
    let troubled: { readonly client: PoolClient; readonly address: string } | undefined
    const user = async (): Promise<void> => {
      while (sent.length < 1_000) {
        const startMs = clock.nowMs()
        const latest = Number((await call('eth_getTransactionCount', '0x1', 'latest')).result)
        const pending = await call('eth_getTransactionCount', '0x1', 'pending')
        readMs.push(clock.nowMs() - startMs)
        assert(pending.result !== undefined, `pending is answered: ${JSON.stringify(pending)}`)
        assert(Number(pending.result) >= latest, 'pending is never below latest')
        const { result, error } = await call('eth_sendRawTransaction', rawTransaction(Number(pending.result)))
        assert(result !== undefined, `transaction ${sent.length} is taken: ${error?.message}`)
        sent.push(result)
        await clock.sleep(10)
      }
    }
    let over = false
    const done = user().finally(() => (over = true))
    for (let blocks = 0; !over; blocks++) {
      if (blocks === FAILURE_FROM) {
        assert(
          clients.every(({ pendingReads }) => pendingReads > 0),
          'all nodes are asked for the nonce',
        )
        troubled = { client: clients[0] as PoolClient, address: MASTERS[0] as string }
        failure.begin(troubled.client, transport, troubled.address)
      }
      if (blocks === FAILURE_TO && troubled !== undefined) {
        failure.end(troubled.client, transport, troubled.address)
        troubled = undefined
      }
      await clock.advance(BLOCK_MS)
      buildBlock(clients.filter((client) => client !== troubled?.client))
      assert(blocks < 120, `the user is not done: ${sent.length} transactions`)
    }
    await done
    for (let blocks = 0; blocks < 20; blocks++) {
      await clock.advance(BLOCK_MS)
      buildBlock(clients)
    }
    assert.equal(new Set(sent).size, 1_000, 'no nonce was given twice')
    assert.deepEqual(
      sent.filter((hash) => !chain.hashes.includes(hash)),
      [],
    )
    const p99Ms = readMs.toSorted((a, b) => a - b)[Math.floor(readMs.length * 0.99)] as number
    assert(p99Ms < 300, `p99 is ${p99Ms} ms`)
    await scope.close()
  })
