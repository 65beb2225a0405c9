/**
 * P12: Drover does not amplify load. Drawn requests go through clusters with and without rules and a complete replica,
 * and a proxy counts what the node receives.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { type Hex, keccak256 } from 'viem'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { UNPAID_ROUNDS } from '#replica/rpc/state-fetch/peer-supplier.ts'
import { callOf, type KeyPattern } from '#test/bench/elastic/key-patterns.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { type JsonRpcResponse, result } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { needs } from '#test/support/prerequisites.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'
import { startSocketProxy } from './node-share.ts'
import { type PoolMember, startPool, untilStateSynced } from './pool.ts'
import { type AttachedRig, startAttachedRig } from './rig.ts'

const WAIT_MS = 60_000
const REQUESTS = 300
const BATCH_CALLS_MAX = 12
const AMPLIFICATION_MAX = 1.15
/** The fixed budgets that these requests can use: the prefetches' burst, and for each second theirs and the master's polls. */
const BUDGET = { burst: 128, perSecond: 20 }
const PATTERNS: readonly KeyPattern[] = [
  '8 of 200 hot slots',
  '10 new slots',
  '8 dependent slots',
  '100 dependent slots',
]

type Call = readonly [method: string, params: readonly unknown[]]

test('Drover does not amplify load', needs('geth'), async (t) => {
  process.env['DROVER_SKIP_SELF_CHECK'] = '*' // it has a budget of its own
  const rig = await startAttachedRig({ accounts: 500, slots: 1_500, seed: 1, history: 6, finalityLag: 4 })
  t.after(() => rig.stop())

  for (const hasRules of [true, false])
    await t.test(hasRules ? 'with rules' : 'without rules', async (inner) => {
      await using stack = new AsyncDisposableStack()
      const { pool, proxy } = await attach(rig, { hasRules }, stack)
      const prng = createPrng(`amplification ${hasRules}`)

      /** Sends requests, and checks what the node has received. Returns the number of calls. */
      const sendCounted = async (gateway: PoolMember, requests: readonly Call[][]): Promise<number> => {
        const stopRecording = proxy.record()
        const startMs = performance.now()
        for (const calls of requests) await send(gateway, calls, rig)

        const received = stopRecording().split('"method"').length - 1
        const calls = requests.flat().length
        const budget = BUDGET.burst + (BUDGET.perSecond * (performance.now() - startMs)) / 1_000
        inner.diagnostic(`${calls} calls became ${received} requests at the node`)
        assert.ok(received <= AMPLIFICATION_MAX * calls + budget, `${calls} calls, ${received} requests`)
        return calls
      }

      const lone = await pool.replica('lone', '--state=on-demand')
      const coldGateway = await ready(await pool.gateway(['lone']), rig)
      await sendCounted(coldGateway, drawRequests(prng, rig))

      // Never fetching would pass that check too.
      let local = 0
      for (let i = 0; i < 2 * REQUESTS; i++) {
        const isLocal = await send(coldGateway, [['eth_call', callOf('8 of 200 hot slots', `hot ${i}`)]], rig)
        if (isLocal && i >= REQUESTS) local++
      }
      assert.ok(local >= 0.9 * REQUESTS, `${local} of ${REQUESTS} hot calls were local`)
      await Promise.all([lone, coldGateway].map(({ process }) => process.kill('SIGKILL')))

      const complete = await pool.replica('complete', '--state=from-node', '--sync-duty-cycle=100')
      await untilStateSynced(complete)
      const onDemand = await pool.replica('on-demand', '--state=on-demand', '--state-from', complete.link)
      await ready(onDemand, rig)
      const gateway = await ready(await pool.gateway(['complete', 'on-demand']), rig)
      const calls = await sendCounted(gateway, drawRequests(prng, rig))

      // A round of fetching costs a complete replica about as much as two short calls. The promise exempts a budget of rounds.
      const served = await sumOf(complete, 'drover_replica_calls_total')
      const rounds = await sumOf(onDemand, 'drover_replica_state_peer_requests_total')
      inner.diagnostic(`${calls} calls became ${served} calls and ${rounds} fetches at the complete replica`)
      assert.ok(
        rounds > 0 && served + 2 * (rounds - UNPAID_ROUNDS.burst) <= calls,
        `${served} calls, ${rounds} fetches`,
      )

      // All other methods may need the budget of checks, so the master must know each request as own or extra.
      const sendAccounted = async (): Promise<void> => {
        const requests = await drawOtherRequests(prng, rig)
        const before = await requestsByCause(pool.master)
        const stopRecording = proxy.record()
        for (const some of requests) await postRaw(gateway.url, textOf(some))

        const received = stopRecording().split('"method"').length - 1
        const after = await requestsByCause(pool.master)
        const own = after.own - before.own
        const sent = requests.flat().length
        inner.diagnostic(`${sent} other calls became ${received} requests at the node, ${own} of them own`)
        assert.ok(own > 0 && own <= sent, `${sent} calls, ${own} requests outside the budgets`)
        assert.ok(received <= after.all - before.all, 'the master has not counted every request')
      }
      await sendAccounted()

      // A node that stands in for the replicas gets the most lookups.
      await Promise.all([complete, onDemand].map(({ process }) => process.kill('SIGKILL')))
      await sendAccounted()
    })
})

async function attach(
  rig: AttachedRig,
  { hasRules }: { readonly hasRules: boolean },
  stack: AsyncDisposableStack,
) {
  const chainFile = join(dirname(rig.genesisFile), 'no-rules.json')
  writeFileSync(chainFile, JSON.stringify({ chainId: DEVNET_CHAIN_ID, noRules: 'the test withholds them' }))

  const proxy = stack.adopt(await startSocketProxy(rig.socket), (one) => one.close())
  const pool = await startPool(proxy.path, () =>
    hasRules ? [] : ['--chain', chainFile, '--portable-calls', 'on'],
  )
  stack.defer(pool.stop)
  return { pool, proxy }
}

/** Waits until a member serves the node's head. */
async function ready(member: PoolMember, rig: AttachedRig): Promise<PoolMember> {
  const head = await result(rig.twin, 'eth_blockNumber')
  await waitFor(
    'the head',
    WAIT_MS,
    async () => (await result(member.url, 'eth_blockNumber')) === head || undefined,
  )
  if (member.process.args[0] === 'gateway') await untilLinked(member.url)
  return member
}

/** Draws single calls and batches. A third of the batches read one pattern of keys with one method. */
function drawRequests(prng: Prng, { world }: AttachedRig): Call[][] {
  const newWord = () =>
    `0x${prng
      .between(1, 2 ** 30)
      .toString(16)
      .padStart(64, '0')}` as const
  const evmCall = (method: string) => (): Call => [method, callOf(prng.pick(PATTERNS), newWord())]
  const kinds: (() => Call)[] = [
    evmCall('eth_call'),
    evmCall('eth_call'),
    evmCall('eth_estimateGas'),
    () => ['eth_call', [{ to: world.token, data: `0x70a08231${newWord().slice(2)}` }, 'latest']],
    () => ['eth_getBalance', [world.holder(prng.between(0, 2 ** 30)), 'latest']],
    () => ['eth_getCode', [world.storageContract(prng.between(0, world.storageContracts - 1)), 'latest']],
    () => ['eth_getStorageAt', [world.token, newWord(), 'latest']],
  ]

  return Array.from({ length: REQUESTS }, () => {
    const only = prng.chance(1 / 3) ? prng.pick(kinds) : undefined
    const length = prng.chance(0.5) ? 1 : prng.between(2, BATCH_CALLS_MAX)
    return Array.from({ length }, () => (only ?? prng.pick(kinds))())
  })
}

/** Draws traces, logs, fees, lookups and transactions, in single calls and batches. */
async function drawOtherRequests(prng: Prng, { world, network, twin }: AttachedRig): Promise<Call[][]> {
  const payer = new Wallet('payer')
  payer.nonce = Number(await result(twin, 'eth_getTransactionCount', [payer.address, 'latest']))
  const signed = await Promise.all(Array.from({ length: 20 }, () => payer.sign({ to: payer.address })))

  const block = () => prng.pick(network.chain)
  const minedHash = () => keccak256(prng.pick(block().payload['transactions'] as Hex[]))
  const kinds: (() => Call)[] = [
    () => [
      'debug_traceCall',
      [...callOf(prng.pick(PATTERNS), `${prng.between(0, 2 ** 30)}`), { tracer: '4byteTracer' }],
    ],
    () => ['debug_traceTransaction', [minedHash(), { tracer: 'callTracer' }]],
    () => ['eth_getLogs', [{ fromBlock: '0x1', address: world.token }]],
    () => ['eth_getLogs', [{ blockHash: block().hash }]],
    () => ['eth_getBalance', [payer.address, { blockHash: block().hash }]],
    () => ['eth_getBlockByHash', [block().hash, false]],
    () => ['eth_getTransactionReceipt', [prng.chance(0.5) ? minedHash() : keccak256(prng.pick(signed))]],
    () => ['eth_getTransactionCount', [payer.address, 'pending']],
    () => ['eth_sendRawTransaction', [prng.pick(signed)]],
    () => ['drover_transactionStatus', [keccak256(prng.pick(signed))]],
    () => ['eth_gasPrice', []],
  ]

  return Array.from({ length: REQUESTS / 3 }, () =>
    Array.from({ length: prng.chance(0.5) ? 1 : prng.between(2, BATCH_CALLS_MAX) }, () => prng.pick(kinds)()),
  )
}

function textOf(calls: readonly Call[]): string {
  const batch = calls.map(([method, params], id) => ({ jsonrpc: '2.0', id, method, params }))
  return JSON.stringify(batch.length === 1 ? batch[0] : batch)
}

/** Returns how many requests a master has sent to its node, and how many of them no budget has paid for. */
async function requestsByCause(master: PoolMember): Promise<Record<'all' | 'own', number>> {
  const metric = 'drover_master_client_requests_total'
  return { all: await sumOf(master, metric), own: await sumOf(master, `${metric}\\{cause="forwarded"\\}`) }
}

/**
 * Sends a call or a batch, and returns whether it stayed off the node.
 *
 * @throws if a result differs from that of the node's twin. An estimate need only succeed.
 */
async function send(gateway: PoolMember, calls: readonly Call[], rig: AttachedRig): Promise<boolean> {
  const text = textOf(calls)
  const [ours, theirs] = await Promise.all([postRaw(gateway.url, text), postRaw(rig.twin, text)])

  const resultsOf = ({ body }: typeof ours): unknown[] =>
    [JSON.parse(body.toString())].flat().map((one: JsonRpcResponse, i) => {
      assert.equal(one.error, undefined)
      return calls[i]?.[0] === 'eth_estimateGas' || one.result
    })
  assert.deepEqual(resultsOf(ours), resultsOf(theirs))
  return !('x-drover-forwarded' in ours.headers)
}

async function sumOf({ url }: PoolMember, metric: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text()
  const series = [...text.matchAll(new RegExp(`^${metric}(?:\\{.*\\})? (\\S+)$`, 'gm'))]
  assert.ok(series.length > 0, `no metric ${metric}`)
  return series.reduce((sum, [, value]) => sum + Number(value), 0)
}
