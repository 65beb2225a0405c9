/**
 * A listed chain without rules reaches a fork that its entry lacks. From then on its node refuses some accounts,
 * takes an L1 fee in estimates, and runs native code behind a contract. A proxy in front of geth plays that node.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { parse, stringify } from 'yaml'
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { inConfig } from '#test/e2e/geth/dishonest/world.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { type JsonRpcResponse, result, rpcCall } from '#test/support/json-rpc.ts'
import { listDevnet } from '#test/support/known-chain.ts'
import { postRaw } from '#test/support/post-text.ts'
import { needs } from '#test/support/prerequisites.ts'
import { type Call, type Reply, startRpcServer } from '#test/support/rpc-server.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilServed } from './cluster.ts'

const WAIT_MS = 60_000
const FORK_BLOCK = 3
const USER = new Wallet('unlisted fork')
const [TOKEN, NATIVE, POOR, BLOCKED, REFUSED] = ['token', 'native', 'poor', 'blocked', 'refused'].map(
  (name) => addressOf(name),
) as [Hex, Hex, Hex, Hex, Hex]
const BALANCE = 10n ** 15n
const L1_FEE = 10n ** 13n
/** The overloaded node runs two calls at a time, and so 40 a second. */
const CAPACITY = { cores: 2, callMs: 50, callsPerSecond: 40 }
/** How long the calls pile up before the first transaction. */
const FLOOD_SECONDS = 4
/** The default of `--max-forwarded-calls`. */
const FORWARDED_CALLS_MAX = 32

const returning = (value: number): Hex => assemble(`${value} 0 MSTORE 32 0 RETURN`)
const refusal = (message: string): Reply => ({ error: { code: -32000, message } })

let inputs = 0
/** Returns a call that no cache has seen. */
const callTo = (to: Hex, from?: Hex): Call => ({
  method: 'eth_call',
  params: [{ from, to, data: `0x${hexOf(++inputs)}` }, 'latest'],
})
/** Returns the estimate of a wallet's "send all" that leaves just too little for the L1 fee. */
const sendAll = (): Call => ({
  method: 'eth_estimateGas',
  params: [
    {
      from: POOR,
      to: USER.address,
      maxFeePerGas: toHex(10 ** 7),
      value: toHex(BALANCE - L1_FEE + BigInt(++inputs)),
    },
    'latest',
  ],
})

/** The played node. While it `isSlow`, calls queue for its cores, and slow down every other request. */
class PlayedNode {
  hasForked = false
  isSlow = false
  calls = 0
  callsMax = 0
  /** The slow calls that have ended. */
  served = 0

  readonly #geth: string
  readonly #cores = new Semaphore(CAPACITY.cores)

  constructor(geth: string) {
    this.#geth = geth
  }

  async serve(call: Call): Promise<Reply> {
    if (call.method === 'eth_call' || call.method === 'eth_estimateGas') {
      if (this.isSlow) await this.#work()
      return this.run(call)
    }

    await sleep(5 * this.calls)
    const reply = await rpcCall(this.#geth, call.method, call.params)
    const lie = inConfig({ parlia: {}, laterBlock: FORK_BLOCK })
    return reply.error ? reply : { result: JSON.parse(lie(JSON.stringify(reply.result), call)) }
  }

  async run({ method, params }: Call): Promise<Reply> {
    type Params = [Record<string, Hex | undefined>, unknown, Record<string, { balance?: Hex }>?]
    const [fields, block = 'latest', overrides] = params as Params
    const { from, to, value = '0x0' } = fields
    const refused = this.hasForked ? [REFUSED, BLOCKED] : [REFUSED]
    if (refused.some((account) => account === from || account === to)) return refusal('account is blocked')
    if (!this.hasForked) return rpcCall(this.#geth, method, params)

    if (method === 'eth_estimateGas' && from && (fields['maxFeePerGas'] ?? fields['gasPrice'])) {
      const balance =
        overrides?.[from]?.balance ?? (await result(this.#geth, 'eth_getBalance', [from, block]))
      if (BigInt(balance as Hex) - BigInt(value) < L1_FEE) return refusal('insufficient funds for the L1 fee')
    }
    return rpcCall(this.#geth, method, [fields, block, { [NATIVE]: { code: returning(2) }, ...overrides }])
  }

  async #work(): Promise<void> {
    this.callsMax = Math.max(this.callsMax, ++this.calls)
    await this.#cores.acquire()
    await sleep(CAPACITY.callMs)
    this.#cores.release()
    this.calls--
    this.served++
  }
}

test('a listed chain reaches a fork that is not listed', {
  ...needs('geth'),
  timeout: scaled(240_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const contract = { balance: '0x0', nonce: '0x1', code: returning(1) } as const
  const alloc = { ...fund(USER), [TOKEN]: contract, [NATIVE]: contract, [POOR]: { balance: toHex(BALANCE) } }
  const net = stack.adopt(await Devnet.start({ alloc }), (one) => one.stop())
  const [geth = assert.fail()] = net.nodes
  const node = new PlayedNode(geth.http)
  const proxy = stack.adopt(await startRpcServer('http', (call) => node.serve(call)), (one) => one.stop())

  await net.produce({})
  await listDevnet({ http: geth.http, genesisFile: net.genesisFile }, { refusedAccounts: [REFUSED] })
  const cluster = await startAttached({
    client: proxy.url,
    more: ['--state', 'on-demand', '--replicas', '1'],
    isRight: async (url) => Number(await result(url, 'eth_blockNumber')) === 1,
    firstResponseMsMax: scaled(WAIT_MS),
  })
  stack.defer(() => cluster.stop())

  const { url } = cluster
  const file = join(cluster.dir, 'drover.yaml')
  const status = async () => (await (await fetch(`${url}/status`)).json()) as GatewayStatus
  const mine = async (): Promise<void> => {
    await net.produce({ txs: 'pool' })
    await untilServed({ gateway: url, node: geth.http })
  }

  /** Asserts that the gateway responds as the node does, and returns whether the call stayed off the node. */
  const send = async (call: Call): Promise<boolean> => {
    const { headers, body } = await postRaw(url, JSON.stringify({ jsonrpc: '2.0', id: 1, ...call }))
    const ours = JSON.parse(body.toString()) as JsonRpcResponse
    const theirs = await node.run(call)
    assert.equal(
      ours.result ?? ours.error?.message,
      theirs.result ?? theirs.error?.message,
      JSON.stringify(call),
    )
    return !('x-drover-forwarded' in headers)
  }
  const untilLocal = () =>
    waitFor('a portable call', WAIT_MS, async () => (await send(callTo(TOKEN))) || undefined)

  await t.test('before it, calls are local unless the chain refuses an account', async () => {
    await mine()
    await untilLocal()
    assert.equal(await send(callTo(TOKEN, REFUSED)), false)
    assert.equal(await send(callTo(REFUSED)), false)
  })

  await t.test('the master and drover doctor warn of it, and count the calls that would move', async () => {
    for (let i = 0; i < 20; i++) await send(callTo(TOKEN))
    await waitFor('the warning', WAIT_MS, async () => {
      const { masters, readsInLastMinute } = await status()
      return (
        (masters[0]?.conditions.includes('fork/ahead') && (readsInLastMinute?.calls ?? 0) > 20) || undefined
      )
    })
    const metrics = await (await fetch(`http://127.0.0.1:${cluster.masterPort()}/metrics`)).text()
    assert.match(metrics, /^drover_master_calls_move_at_fork 1$/m)

    process.env['NODE_RPC_URL'] = proxy.url // as drover dev sets it for its cluster file
    const { output } = await DroverProcess.run('doctor', '--config', file, '--machine', 'dev1', '--json')
    assert.match(
      output,
      /at the fork laterBlock 3, .* move to the nodes: that would be [1-9]\d+ of the \d+ calls/,
    )
  })

  await t.test('from its first block on, no response differs, and the status says what to do', async () => {
    node.hasForked = true
    await mine()
    for (let i = 0; i < 10; i++)
      for (const call of [callTo(NATIVE), sendAll(), callTo(BLOCKED), callTo(TOKEN, BLOCKED), callTo(TOKEN)])
        assert.equal(await send(call), false)

    await waitFor('the status', WAIT_MS, async () => (await status()).portable?.state === 'off' || undefined)
    const { output } = await DroverProcess.run('status', '--gateway', url)
    assert.match(
      output,
      /serve all calls, because .* the fork laterBlock 3 .* drover compare .* --portable-calls on/,
    )
  })

  await t.test(
    'under five times the calls that the node can carry, the head and transactions go on',
    async () => {
      node.isSlow = true
      const flood = new AbortController()
      const sent: Promise<unknown>[] = []
      const startMs = performance.now()
      const queuedAtStart = 4 * FLOOD_SECONDS * CAPACITY.callsPerSecond
      const timer = setInterval(() => {
        // Let the queue grow no further, because each open request makes the next one dearer for this process.
        const due = (5 * CAPACITY.callsPerSecond * (performance.now() - startMs)) / 1_000
        while (sent.length < Math.min(due, node.served + queuedAtStart)) {
          const body = JSON.stringify({ jsonrpc: '2.0', id: 1, ...callTo(TOKEN) })
          const headers = { 'content-type': 'application/json' }
          sent.push(
            fetch(url, { method: 'POST', headers, body, signal: flood.signal }).catch(() => undefined),
          )
        }
      }, 50)

      // The node serves far fewer calls during a round than are queued by then, so it cannot have waited behind them.
      const servedInRounds: number[] = []
      try {
        await sleep(1_000 * FLOOD_SECONDS)
        for (let round = 0; round < 3; round++) {
          const servedBefore = node.served
          const raw = await USER.sign({ to: TOKEN, gas: 100_000n })
          const hash = await result(url, 'eth_sendRawTransaction', [raw])
          await mine()
          assert.ok(await result(url, 'eth_getTransactionReceipt', [hash]), 'the transaction is in the block')
          servedInRounds.push(node.served - servedBefore)
        }
      } finally {
        clearInterval(timer)
        flood.abort()
        node.isSlow = false
      }

      t.diagnostic(
        `${sent.length} calls, at most ${node.callsMax} at the node; ${servedInRounds.join(', ')} during the rounds`,
      )
      const [, usual = Infinity, most = Infinity] = servedInRounds.toSorted((a, b) => a - b)
      assert.ok(usual < queuedAtStart / 4 && most < queuedAtStart, `${servedInRounds}`)
      assert.ok(node.callsMax > CAPACITY.cores && node.callsMax <= FORWARDED_CALLS_MAX, `${node.callsMax}`)
      await waitFor('an idle node', WAIT_MS, () => node.calls === 0 || undefined)
      await mine()
    },
  )

  await t.test('drover compare tries portable calls before they are enabled', async () => {
    const compare = async (calls: readonly Call[]): Promise<string> => {
      const path = join(cluster.dir, 'traffic.jsonl')
      writeFileSync(path, calls.map((call) => JSON.stringify({ jsonrpc: '2.0', id: 1, ...call })).join('\n'))
      const sides = ['--client', proxy.url, '--gateway', url]
      return (await DroverProcess.run('compare', ...sides, '--file', path, '--json')).output
    }

    const ordinary = await compare(Array.from({ length: 120 }, () => callTo(TOKEN)))
    assert.match(
      ordinary,
      /120 calls went to the node.* all with the node's result.* set --portable-calls on/,
    )
    assert.match(await compare([callTo(NATIVE)]), /1 with another result\. Do not set --portable-calls on/)
  })

  await t.test('with on, calls are local again, and the L1 fee and refused accounts are right', async () => {
    const settings = parse(readFileSync(file, 'utf8'))
    writeFileSync(file, stringify({ ...settings, master: { ...settings.master, portableCalls: 'on' } }))
    await untilLocal()

    for (let i = 0; i < 10; i++) for (const call of [sendAll(), callTo(TOKEN, REFUSED)]) await send(call)
  })
})
