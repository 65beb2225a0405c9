/** P11 beside a real geth: two masters reach it through proxies, which record its calls and can imitate its death. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import test from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { METER } from '#ethereum/rpc/node-load/measure-trace.ts'
import { createPrng } from '#base/lib/prng.ts'
import { methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { type JsonRpcResponse, post, result, rpcCall } from '#test/support/json-rpc.ts'
import { drawParams, type ReceivedCall, violationOf } from '#test/support/node-limits.ts'
import { needs } from '#test/support/prerequisites.ts'
import { socketResult } from '#test/support/socket-rpc.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { startAttachedRig } from './rig.ts'

const HISTORY = 8
const LIMITS = { gas: 900_000, callMs: 4_000, requestMs: 30_000, blocks: 3, transactions: 1 }
const TRUSTED = 'the-key-of-a-simulator'
const METERED = 'the-key-with-a-low-rate'
/** A proxy closes all its connections when a call has this text. */
const FATAL = 'dead'.repeat(10)
/** With this text too, it first waits for longer than a light fetch may take. */
const SLOWLY = '510e510e'
const CALL_TRACER = { tracer: 'callTracer' }

async function startProxy(path: string, socket: string, received: ReceivedCall[]) {
  const open = new Set<Socket>()
  const die = (): void => open.forEach((each) => each.destroy())
  const server = createServer((caller) => {
    const node = connect(socket).on('error', () => caller.destroy())
    open.add(caller.on('close', () => (open.delete(caller), node.destroy())))
    node.pipe(caller)
    createInterface(caller)
      .on('error', () => {}) // `close` follows
      .on('line', (line) => {
        if (line.startsWith('{')) received.push(JSON.parse(line)) // a master first checks what kind of port this is
        if (line.includes(FATAL)) setTimeout(die, line.includes(SLOWLY) ? 6_000 : 0)
        else node.write(line)
      })
  })
  await once(server.listen(path), 'listening')
  return { url: `ipc:${path}`, [Symbol.dispose]: () => void server.close() }
}

/** Returns a call that reads the balances of unused accounts, and then fails, so that a replica wants to repeat it. */
function readsBalances(first: number, count: number) {
  const reads = Array.from({ length: count }, (_, i) => `62${(first + i).toString(16)}3150`)
  return { data: `0x${reads.join('')}fe` }
}

test('callers cannot make geth exceed the limits', {
  ...needs('geth'),
  timeout: scaled(600_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const rig = await startAttachedRig({
    accounts: 20,
    slots: 20,
    seed: 'limits',
    history: HISTORY,
    finalityLag: 2,
  })
  stack.defer(rig.stop)
  const received: ReceivedCall[] = []
  const client: string[] = []
  for (const name of ['a', 'b'])
    client.push(stack.use(await startProxy(`${rig.socket}.${name}`, rig.socket, received)).url)
  const keys = {
    anonymous: {},
    trusted: { key: TRUSTED, forwardMethods: ['unboundedCalls'] },
    metered: { key: METERED, rate: 1, burst: 20 },
  }
  writeFileSync(`${rig.socket}.keys.json`, JSON.stringify(keys))
  const cluster = await startCluster({
    ...{ client, genesisFile: rig.genesisFile, masters: 2, replicas: 1 },
    masterOptions: () => ['--local-proving', 'off'],
    gatewayOptions: ['--keys', `${rig.socket}.keys.json`],
    replicaOptions: [
      ...['--rpc-gas-cap', `${LIMITS.gas}`, '--rpc-evm-timeout', '4s'],
      ...['blocks-per-filter', 'trace-filter-blocks', 'fee-history-blocks'].flatMap((name) => [
        `--max-${name}`,
        '3',
      ]),
    ],
  })
  stack.defer(() => cluster.stop())
  const { url } = cluster.gateway
  await rig.network.block()
  await waitFor(
    'the head',
    120_000,
    async () => (await result(url, 'eth_blockNumber')) === toHex(HISTORY + 1) || undefined,
  )
  await waitFor('a master', 120_000, () => result(url, 'txpool_status'))
  const blockAt = async (number: number) => {
    const { hash, transactions } = (await socketResult(rig.socket, 'eth_getBlockByNumber', [
      toHex(number),
      false,
    ])) as { hash: string; transactions: [string] }
    return {
      number,
      hash,
      transaction: transactions[0],
      rlp: String(await socketResult(rig.socket, 'debug_getRawBlock', [hash])),
    }
  }
  const old = await blockAt(2)
  const head = await blockAt(HISTORY + 1)
  /** Returns true if geth has run the same call at the same block hash with the tracer that measures its frames. */
  const wasMeasured = ({ params: [call, block] }: ReceivedCall): boolean =>
    /0x[\da-f]{64}/.test(JSON.stringify(block)) &&
    received.some(
      ({ params }) =>
        isDeepStrictEqual(params.slice(0, 2), [call, block]) &&
        (params[2] as { readonly tracer?: unknown } | undefined)?.tracer === METER,
    )
  const drawAll = async (seed: string): Promise<void> => {
    const random = createPrng(seed)
    let traces = 0
    for (const method of [...Object.keys(METHODS), ...PASS_THROUGH.keys()])
      for (
        let draws = methodOf(method)?.workload === 'read' || PASS_THROUGH.has(method) ? 1 : 16;
        draws > 0;
        draws--
      ) {
        const params = drawParams(method, random.pick([old, head]), random)
        received.length = 0
        if (methodOf(method)?.forwarded) await rpcCall(url, method, params)
        for (const call of received) {
          const violation = violationOf(call, LIMITS)
          const isAllowed =
            violation === undefined || (violation === 'unlimited call frames' && wasMeasured(call))
          assert.ok(isAllowed, JSON.stringify({ violation, method, params, call }))
        }
        traces += received.filter((call) => call.method.startsWith('debug_trace')).length
      }
    assert.ok(traces > 20, `only ${traces} traces have reached geth`)
  }

  await t.test('every method, at old blocks and on missing state', () => drawAll('with a replica'))

  await t.test("indexers get geth's traces, and only a trusted key gets unbounded ones", async () => {
    for (const options of [CALL_TRACER, { tracer: 'prestateTracer' }, {}]) {
      const params = [old.hash, options]
      assert.deepEqual(
        await result(url, 'debug_traceBlockByHash', params),
        await socketResult(rig.socket, 'debug_traceBlockByHash', params),
      )
    }
    for (const [method, ...params] of [
      ['debug_traceCall', { data: '0x00', gas: '0x80000' }, toHex(old.number), { tracer: 'erc7562Tracer' }],
      ['debug_traceBlock', old.rlp, CALL_TRACER],
    ] as const) {
      assert.match((await rpcCall(url, method, params)).error?.message ?? '', /unboundedCalls/)
      assert.deepEqual(
        await result(`${url}/${TRUSTED}`, method, params),
        await socketResult(rig.socket, method, params),
      )
    }
  })

  await t.test(
    'the fetches of a cold call are charged, and one that needs too many is forwarded once',
    async () => {
      const count = (name: string) => received.filter(({ method }) => method === name).length
      received.length = 0
      assert.match(
        (await rpcCall(url, 'eth_call', [readsBalances(0x100000, 280)])).error?.message ?? '',
        /invalid opcode/,
      )
      assert.equal(count('eth_call'), 1)
      assert.ok(count('eth_getProof') < 10, `${count('eth_getProof')} proofs`)
      await rpcCall(`${url}/${METERED}`, 'eth_call', [readsBalances(0x200000, 100)])
      assert.ok(count('eth_getProof') >= 100)
      assert.equal((await rpcCall(`${url}/${METERED}`, 'eth_chainId', [])).error?.code, -32005)
    },
  )

  await t.test(
    'a trace during which a node dies reaches no other, whether forwarded or fetched for',
    async () => {
      const trace = (at: string, id: number, data = '0x') => ({
        jsonrpc: '2.0',
        id,
        method: 'debug_traceCall',
        params: [{ to: `0x${FATAL}`, data }, at],
      })
      for (const batch of [
        [trace(toHex(old.number), 1)],
        [trace('latest', 1, `0x${SLOWLY}`)],
        ['latest', 'latest', 'latest', toHex(old.number)].map((at, id) => trace(at, id)),
      ]) {
        received.length = 0
        for (const { error } of (await (await post(url, batch)).json()) as JsonRpcResponse[])
          assert.deepEqual([error?.code, /went away/.test(error?.message ?? '')], [-32000, true])
        assert.equal(received.filter((call) => JSON.stringify(call).includes(FATAL)).length, 1)
        await waitFor(
          'the reconnect',
          60_000,
          () => received.some(({ method }) => method === 'eth_subscribe') || undefined,
        )
      }
    },
  )
})
