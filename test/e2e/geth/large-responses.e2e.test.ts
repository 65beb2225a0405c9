/**
 * A cheap transaction with a very large call trace, beside geth: in the feed, and before it. `--full` adds the other
 * transports, tracers and kinds of chain data. `TEST_DROVER_TRACE_MB=600` takes the trace past V8's longest string.
 */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { on, once } from 'node:events'
import { globSync, readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { test, type TestContext } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { WebSocket } from 'ws'
import { parseInPieces } from '#ethereum/rpc/client/large-responses.ts'
import { type AttachedCluster, processOf, startAttached } from '#test/support/attached-cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet, type Hex, toHex } from './devnet.ts'
import { fund, Wallet } from './wallet.ts'

const WAIT_MS = 120_000
const INPUT_BYTES = 100_000
const CALLS = 5 * Number(process.env['TEST_DROVER_TRACE_MB'] ?? 70)
/** The RSS of the master, the replica and the gateway, whatever the size. The replica's includes its threads' garbage. */
const PEAKS_MIB_MAX = [350, 800, 300]
const OPTIONS = { ...needs('geth'), timeout: scaled(900_000) }
const CALL_TRACER = { tracer: 'callTracer', timeout: '4m' }

const word = (value: number): string => value.toString(16).padStart(64, '0')
const addressOf = (value: number): Hex => `0x${word(value).slice(24)}`
/** Runs `body` for each counter from the first word of the calldata down to 1. */
const loop = (body: string): Hex => `0x5f355b${body}600190038060025700`
const CALLER = 0x2000
const CALLEE = 0x2001
const READER = 0x2002
const LOGGER = 0x2003
const UNRELATED = 0x2004
const CODES = {
  // Calls the address in the third word with as many bytes as the second one says, which start with the counter.
  [CALLER]: loop('805f525f5f6020355f6040355afa50'),
  // Returns 1 KiB that starts as its input does.
  [CALLEE]: '0x5f355f526104005ff3',
  // Calls the contract at 0x10000 plus the counter.
  [READER]: loop('5f5f5f5f8462010000015afa50'),
  // Logs as many bytes as the second word says.
  [LOGGER]: loop('805f526020355fa0'),
}

for (const transport of ['ipc', 'webSocket', 'http'] as const)
  test(`large traces equal those of geth, which is attached by ${transport}`, {
    ...OPTIONS,
    ...(transport !== 'ipc' && FULL_SIZE_ONLY),
  }, async (t) => {
    const { node, mine, attach } = await startChain(t)
    const old = await mine(CALLER, [CALLS, INPUT_BYTES, CALLEE])
    const cluster = await attach(transport === 'ipc' ? `ipc:${node.ipc}` : node[transport])
    const recent = await mine(CALLER, [CALLS, INPUT_BYTES, CALLEE])
    const { url } = cluster
    // Over HTTP, geth gives a call only 30 seconds.
    const atNode = (body: unknown) => digest({ body: overIpc(node.ipc, body) })
    const assertSame = async (body: unknown, isForwarded: boolean): Promise<void> => {
      const response = await post(url, body)
      assert.deepEqual(await digest(response), await atNode(body))
      assert.equal(response.headers.has('x-drover-forwarded'), isForwarded)
    }
    const isThorough = sized(false, transport === 'ipc')

    for (const block of transport === 'ipc' ? [recent, old] : [old])
      await t.test(block === old ? 'before the feed' : 'in the feed', async () => {
        const ofBlock = call('debug_traceBlockByNumber', block.number, CALL_TRACER)
        await assertSame(ofBlock, block === old)
        // ethers puts concurrent calls into a batch.
        await assertSame(
          [{ ...call('net_version'), id: 2 }, call('debug_traceTransaction', block.transaction, CALL_TRACER)],
          block === old,
        )
        assertFrames(await parsed(url, call('trace_block', block.number)))
        const unrelated = {
          fromBlock: block.number,
          toBlock: block.number,
          toAddress: [addressOf(UNRELATED)],
        }
        assert.deepEqual(await parsed(url, call('trace_filter', unrelated)), [])
        if (!isThorough) return
        await assertSame(call('debug_traceTransaction', block.transaction, CALL_TRACER), block === old)
        assertFrames(await parsed(url, call('trace_transaction', block.transaction)))
        assertFrames((await parsed(url, call('trace_replayTransaction', block.transaction, ['trace']))).trace)
        assertFrames(
          await parsed(
            url,
            call('debug_traceTransaction', block.transaction, { ...CALL_TRACER, tracer: 'flatCallTracer' }),
          ),
        )
        const expected = await atNode(ofBlock)
        assert.deepEqual(await digest({ body: [await overSocket(url, ofBlock, 1)] }), expected)
        const concurrent = await Promise.all([1, 2].map(async () => digest(await post(url, ofBlock))))
        assert.deepEqual(concurrent, [expected, expected])
        const subscribe = call(
          'debug_subscribe',
          'traceChain',
          toHex(Number(block.number) - 1),
          block.number,
          CALL_TRACER,
        )
        const notification = await overSocket(url, subscribe, 2)
        const traces = notification.subarray(notification.indexOf('"traces":') + 9, -2)
        assert.deepEqual(
          await digest({ body: [Buffer.from('{"jsonrpc":"2.0","id":1,"result":'), traces] }),
          expected,
        )
        await (await post(url, ofBlock)).body?.cancel()
      })

    if (isThorough) {
      // The result is already spooled when the state of the next block has to be fetched.
      const traces = await parsed(
        url,
        call('trace_filter', { fromBlock: old.number, toBlock: recent.number, count: CALLS + 2 }),
      )
      assert.equal(traces.pop().transactionHash, recent.transaction)
      assertFrames(traces)
    }
    await waitFor(
      'the spools to be deleted',
      WAIT_MS,
      () => globSync(`${cluster.dir}/*/spool/*`).length === 0 || undefined,
    )
    assert.ok(peaksMib(t, cluster).every((peak, i) => peak < Number(PEAKS_MIB_MAX[i])))
  })

test('--max-response-size applies at replicas and masters', { ...OPTIONS, ...FULL_SIZE_ONLY }, async (t) => {
  const { node, mine, attach } = await startChain(t)
  const old = await mine(CALLER, [350, INPUT_BYTES, CALLEE])
  const { url, dir } = await attach(node.webSocket, '--max-response-size=64MiB')
  for (const { number } of [old, await mine(CALLER, [350, INPUT_BYTES, CALLEE])]) {
    const response = await post(url, call('debug_traceBlockByNumber', number, CALL_TRACER))
    assert.match((await response.text()).slice(0, 300), /-32003.*response too large.*67108864 bytes/)
    const unrelated = { fromBlock: number, toBlock: number, toAddress: [addressOf(UNRELATED)] }
    assert.deepEqual(await parsed(url, call('trace_filter', unrelated)), [])
  }
  assert.deepEqual(globSync(`${dir}/*/spool/*`), [])
})

test("a caller's own large traces and simulations equal those of geth", OPTIONS, async (t) => {
  const returner = 0x2005
  const { node, attach } = await startChain(t, { [returner]: `0x62${word(INPUT_BYTES).slice(-6)}5ff3` })
  const cluster = await attach(node.webSocket, '--trie')
  const simulation = (count: number) =>
    call('eth_simulateV1', { blockStateCalls: [{ calls: Array(count).fill({ to: addressOf(returner) }) }] })
  const isForwarded = async (body: unknown): Promise<boolean> => {
    const response = await post(cluster.url, body)
    await response.body?.cancel()
    return response.headers.has('x-drover-forwarded')
  }
  await waitFor('the trie', WAIT_MS, async () => !(await isForwarded(simulation(1))) || undefined)

  // Each response is larger than a link carries at once.
  const data = `0x${[400, INPUT_BYTES, CALLEE].map(word).join('')}`
  const trace = call('debug_traceCall', { to: addressOf(CALLER), data }, 'latest', CALL_TRACER)
  for (const body of [trace, simulation(500)]) {
    const expected = await parsed(node.http, body)
    assert.ok(isDeepStrictEqual(await parsed(cluster.url, body), expected), body.method)
    assert.ok(isDeepStrictEqual(await parsed(cluster.url, [body]), expected), `${body.method} in a batch`)
  }
  assert.ok(peaksMib(t, cluster).every((peak, i) => peak < Number(PEAKS_MIB_MAX[i])))
})

test('a cluster serves blocks with many frames, a large witness or large logs', {
  ...OPTIONS,
  ...FULL_SIZE_ONLY,
}, async (t) => {
  const contracts = Array.from({ length: 1_500 }, (_, i) => [0x10001 + i, `0x${word(i).repeat(750)}`])
  const { node, mine, attach } = await startChain(t, Object.fromEntries(contracts))
  const old = await mine(READER, [contracts.length])
  const cluster = await attach(node.webSocket)
  const assertSame = async (body: unknown): Promise<void> =>
    assert.ok(isDeepStrictEqual(await parsed(cluster.url, body), await parsed(node.http, body)))

  await t.test('90,000 frames', async () => {
    const { number } = await mine(CALLER, [90_000, 32, UNRELATED])
    await assertSame(call('debug_traceBlockByNumber', number, CALL_TRACER))
    assert.equal((await parsed(cluster.url, call('trace_block', number))).length, 90_001)
  })
  await t.test('a witness and a prestate of 72 MB', async () => {
    const recent = await mine(READER, [contracts.length])
    assert.doesNotMatch(cluster.process.log, /no witness/)
    for (const { number } of [recent, old]) {
      await assertSame(call('debug_traceBlockByNumber', number, { tracer: 'prestateTracer' }))
      assert.equal((await parsed(cluster.url, call('trace_block', number))).length, contracts.length + 1)
    }
  })
  await t.test('72 MB of logs', async () => {
    const { number } = await mine(LOGGER, [18, INPUT_BYTES], 40)
    await assertSame(call('eth_getBlockReceipts', number))
    await assertSame([call('eth_getBlockReceipts', number)])
    await assertSame([call('eth_getLogs', { fromBlock: number, toBlock: number })])
  })
  peaksMib(t, cluster)
})

async function startChain(t: TestContext, moreCodes: Record<number, Hex> = {}) {
  const wallet = new Wallet('large responses')
  const accounts = Object.entries({ ...CODES, ...moreCodes }).map(([at, code]) => [
    addressOf(Number(at)),
    { balance: '0x0', code },
  ])
  const net = await Devnet.start({
    alloc: { ...fund(wallet), ...Object.fromEntries(accounts) },
    nodes: 0,
    fields: { gasLimit: toHex(1e9) },
  })
  let cluster: AttachedCluster | undefined
  t.after(async () => {
    await cluster?.stop()
    await net.stop()
  })
  const node = await net.addNode({ kind: 'archive', args: ['--ipcdisable=false'] })
  const isAtHead = async (url: string) =>
    (await result(url, 'eth_blockNumber')) === (await result(node.http, 'eth_blockNumber'))
  return {
    node,
    async mine(to: number, words: readonly number[], count = 1) {
      const txs: Hex[] = []
      while (txs.length < count)
        txs.push(
          await wallet.sign({ to: addressOf(to), data: `0x${words.map(word).join('')}`, gas: 16_000_000n }),
        )
      await net.produce({ txs })
      await waitFor(
        'the block to be served',
        WAIT_MS,
        async () => !cluster || (await isAtHead(cluster.url)) || undefined,
      ).catch(() => assert.fail(cluster?.process.log.slice(-2_000)))
      const { number, transactions } = await parsed(node.http, call('eth_getBlockByNumber', 'latest', false))
      return { number: number as Hex, transaction: transactions[0] as Hex }
    },
    /** Starts a cluster whose feed begins after the blocks so far. */
    async attach(client: string, ...more: string[]) {
      const { hash } = await net.produce()
      await net.produce({ safe: hash, finalized: hash })
      more.push(
        '--replicas=1',
        '--masters=1',
        '--local-proving=off',
        '--request-timeout=4m',
        '--rpc-evm-timeout=1m',
      )
      return (cluster = await startAttached({ client, more, isRight: isAtHead, firstResponseMsMax: WAIT_MS }))
    },
  }
}

function call(method: string, ...params: unknown[]) {
  return { jsonrpc: '2.0', id: 1, method, params }
}

function post(url: string, body: unknown): Promise<Response> {
  const headers = { 'content-type': 'application/json', 'accept-encoding': 'identity' }
  return fetch(url, { method: 'POST', headers, body: JSON.stringify(body) })
}

/** Hashes a large body, without the line break that geth appends. */
async function digest({ body }: { readonly body: AsyncIterable<Uint8Array> | readonly Uint8Array[] | null }) {
  const hash = createHash('sha256')
  let start = ''
  let length = 0
  for await (const piece of body ?? []) {
    hash.update(piece.at(-1) === 10 ? piece.subarray(0, -1) : piece)
    start += Buffer.from(piece.subarray(0, 400 - start.length)).toString()
    length += piece.length
  }
  assert.ok(length > 2 * CALLS * INPUT_BYTES, start)
  return { start, hash: hash.digest('hex') }
}

/** Returns the result of a call, or of the first one in a batch. */
async function parsed(url: string, body: unknown) {
  let response: ReturnType<typeof JSON.parse>
  const sink = parseInPieces((value) => ([response] = [value].flat()))
  for await (const piece of (await post(url, body)).body ?? []) sink.write(piece)
  sink.end()
  assert.equal(response.error, undefined)
  return response.result
}

async function* overIpc(path: string, body: unknown): AsyncGenerator<Uint8Array> {
  const socket = connect(path)
  // geth may give up on a slow reader without closing the connection.
  socket.setTimeout(2 * WAIT_MS, () => socket.destroy(new Error('geth has stopped responding')))
  socket.write(JSON.stringify(body))
  for await (const piece of socket) {
    yield piece
    if (piece.at(-1) === 10) return
  }
}

/** Sends a call over a new WebSocket, and returns the last of `messages` messages. */
async function overSocket(url: string, body: unknown, messages: number): Promise<Buffer> {
  const socket = new WebSocket(url.replace('http', 'ws'), { maxPayload: 0, maxFragments: 0 } as object)
  await once(socket, 'open')
  socket.send(JSON.stringify(body))
  for await (const [message] of on(socket, 'message', { close: ['close'] })) {
    if (--messages > 0) continue
    socket.terminate()
    return message
  }
  return assert.fail('the connection was closed')
}

function assertFrames(
  traces: readonly { action: { input: Hex }; result: { output: Hex }; traceAddress: number[] }[],
): void {
  assert.equal(traces.length, CALLS + 1)
  for (const [
    i,
    {
      action,
      result: { output },
      traceAddress,
    },
  ] of traces.slice(1).entries()) {
    const data = (bytes: number): string => `0x${word(CALLS - i).padEnd(2 * bytes, '0')}`
    assert.ok(
      action.input === data(INPUT_BYTES) && output === data(1_024) && traceAddress[0] === i,
      `frame ${i}`,
    )
  }
}

function peaksMib(t: TestContext, cluster: AttachedCluster): number[] {
  return ['m1', 'r1', 'gateway'].map((id) => {
    const status = readFileSync(`/proc/${processOf(cluster.process.pid, id)}/status`, 'utf8')
    const peak = Math.round(Number(/VmHWM:\s*(\d+)/.exec(status)?.[1]) / 1_024)
    t.diagnostic(`peak RSS of ${id}: ${peak} MiB`)
    return peak
  })
}
