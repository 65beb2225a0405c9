/** A chain without a preset earns Ethereum's rules. A proxy in front of a real geth plays the nodes of other chains. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { configAtFork, forksUpTo } from '#ethereum/chain/fork/reported-rules.ts'
import { TIME_FORKS } from '#ethereum/chain/fork/rules.ts'
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import { methodNotFound } from '#ethereum/rpc/dialect/client-errors.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { fetchRulesEvidence } from '#master/rules/rules-evidence.ts'
import { probeRules } from '#master/rules/rules-probe.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { DEVNET_CHAIN_ID, Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import { startCluster, UNCACHED } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { type Call, type Connection, type Reply, startRpcServer } from '#test/support/rpc-server.ts'
import { waitFor } from '#test/support/wait.ts'
import { routed, routedCall, untilCallsRun } from './route-probe.ts'

const WAIT_MS = 30_000
const PRECOMPILE: Hex = `0x${hexOf(0x800, 20)}`
const ANSWER = `0x${hexOf(42)}`
const RETURNS_ANSWER = assemble('42 0 MSTORE 32 0 RETURN')
const CALLER = addressOf('caller')
const WALLET = addressOf('wallet')
const PADDING = [{ address: addressOf('padding'), storageKeys: [`0x${hexOf(1)}`] }]
const TRANSFER = [{ from: WALLET, to: addressOf('sink'), data: '0x01' }, 'latest']

/** How the played node differs from geth. It always has one more precompile. */
interface Play {
  readonly hasSection?: true
  readonly padsEstimates?: true
  readonly hasEthConfig?: true
}

async function respondAs(play: Play, url: string, { method, params }: Call): Promise<Reply> {
  if (method === 'eth_config' && !play.hasEthConfig) return { error: methodNotFound(method) }
  if (method === 'eth_call' || method === 'eth_estimateGas') {
    const [call, block = 'latest', overrides, ...rest] = params as [object, unknown, object?]
    const padded =
      play.padsEstimates && method === 'eth_estimateGas' ? { ...call, accessList: PADDING } : call
    return rpcCall(url, method, [
      padded,
      block,
      { [PRECOMPILE]: { code: RETURNS_ANSWER }, ...overrides },
      ...rest,
    ])
  }

  const text = JSON.stringify(await rpcCall(url, method, params))
  if (method === 'eth_config') return JSON.parse(text.replaceAll('"ECREC":', `"ANSWER":"${PRECOMPILE}",$&`))
  return JSON.parse(play.hasSection ? text.replace('"homesteadBlock"', '"mychain":{},$&') : text)
}

test('a gateway gives the results of a node that differs from its config', needs('geth'), async (t) => {
  const code = assemble(`32 0 0 0 0 ${PRECOMPILE} GAS CALL 32 0 RETURN`)
  const net = await Devnet.start({
    alloc: { [CALLER]: { balance: '0x0', nonce: '0x1', code }, [WALLET]: { balance: '0xde0b6b3a7640000' } },
    nodes: 0,
  })
  t.after(() => net.stop())
  const geth = await net.addNode({
    kind: 'ordinary',
    args: ['--http.api', 'eth,net,web3,debug,admin,testing'],
  })
  await net.produce()

  let play: Play = { hasSection: true, padsEstimates: true }
  const connections = new Set<Connection>()
  const node = await startRpcServer('ipc', (call, connection) => {
    if (connection) connections.add(connection)
    return respondAs(play, geth.http, call)
  })
  t.after(() => node.stop())

  const cluster = await startCluster({
    client: node.url,
    genesisFile: net.genesisFile,
    replicas: 1,
    isFromGenesis: true,
    linksReplicas: true,
    replicaOptions: ['--trie'],
    ...UNCACHED,
  })
  t.after(cluster.stop)
  const { url } = cluster.gateway

  /** Restarts the node as another version, and waits until calls run at the given place at a new block. */
  const upgrade = async (next: Play, by: 'replica' | 'node'): Promise<void> => {
    play = next
    for (const connection of connections) connection.close()
    await waitFor(`calls at the ${by}`, WAIT_MS, async () => {
      const { number } = await net.produce()
      await waitFor(
        'the head',
        WAIT_MS,
        async () => Number(await result(url, 'eth_blockNumber')) === number || undefined,
      )
      return (await routedCall(url)).by === by || undefined
    })
  }
  const assertLikeNode = async (): Promise<void> => {
    for (const to of [PRECOMPILE, CALLER])
      assert.equal(await result(url, 'eth_call', [{ to }, 'latest']), ANSWER)
    for (const params of [TRANSFER, [{ to: CALLER }, 'latest']]) {
      const theirs = await respondAs(play, geth.http, { method: 'eth_estimateGas', params })
      assert.equal(await result(url, 'eth_estimateGas', params), theirs.result)
    }
  }
  const assertStatus = (reason: RegExp) =>
    waitFor(`${reason} in the status`, WAIT_MS, async () => {
      assert.match((await DroverProcess.run('status', '--gateway', url)).output.replace(/\s+/g, ' '), reason)
      return true
    })

  await t.test('an unknown section and padded estimates leave it without rules', async () => {
    await untilCallsRun(url, { by: 'node', condition: 'fork/no-rules' })
    await assertLikeNode()
    await assertStatus(/section config\.mychain; the node differs from the rules in the estimate transfer/)
    const { output } = await DroverProcess.run('doctor', '--client', node.url)
    assert.match(output.replace(/\s+/g, ' '), /section config\.mychain.*so the rules are not trusted/)
  })

  await t.test('with only one more precompile, the node gets just the calls that reach it', async () => {
    await upgrade({}, 'replica')
    await assertLikeNode()

    const requests = (call: object): [string, unknown[]][] => [
      ['eth_call', [call, 'latest']],
      ['eth_estimateGas', [call, 'latest']],
      ['eth_createAccessList', [call, 'latest']],
      ['eth_fillTransaction', [{ ...call, from: WALLET, nonce: '0x0' }]],
      ['eth_simulateV1', [{ blockStateCalls: [{ calls: [call] }] }, 'latest']],
      ['eth_callMany', [[{ transactions: [call] }], { blockNumber: 'latest' }]],
      ['debug_traceCall', [call, 'latest', { tracer: 'callTracer' }]],
      ['trace_call', [call, ['trace'], 'latest']],
      ['trace_callMany', [[[call, ['trace']]], 'latest']],
    ]
    const errorOf = async (method: string, params: unknown[]): Promise<string> =>
      (await rpcCall(cluster.replicas[0]?.url ?? '', method, params)).error?.message ?? 'served'

    // The identity precompile and the placeholder of token lists are patterned too.
    for (const to of [addressOf('sink'), `0x${hexOf(4, 20)}`, `0x${hexOf(0xdead, 20)}`])
      for (const [method, params] of requests({ to }))
        await waitFor(`${method} at the replica`, WAIT_MS, async () => {
          assert.equal(await errorOf(method, params), 'served')
          return true
        })
    for (const [method, params] of requests({ to: CALLER }))
      assert.match(await errorOf(method, params), /may have a precompile at 0x0+800/, method)

    const overrides = { [PRECOMPILE]: { code: assemble('7 0 MSTORE 32 0 RETURN') } }
    assert.partialDeepStrictEqual(await routed(url, 'eth_call', [{ to: CALLER }, 'latest', overrides]), {
      by: 'replica',
      result: `0x${hexOf(7)}`,
    })
  })

  await t.test('a new version that pads its estimates ends the trust', async () => {
    await upgrade({ padsEstimates: true }, 'node')
    await assertLikeNode()
  })

  await t.test('so does a precompile that eth_config reveals', async () => {
    await upgrade({}, 'replica')
    await upgrade({ hasEthConfig: true }, 'node')
    await assertLikeNode()
    await assertStatus(/precompiles or system contracts that match no fork/)
  })
})

for (const fork of TIME_FORKS)
  test(
    `a stock geth at ${fork} agrees with the rules of that fork, and of no other`,
    needs('geth'),
    async (t) => {
      const later = TIME_FORKS.filter((other) => !forksUpTo(fork).includes(other))
      const config = Object.fromEntries(later.map((other) => [`${other}Time`, undefined]))
      const net = await Devnet.start({ alloc: {}, fork: 'amsterdam', config })
      t.after(() => net.stop())

      const { http } = net.nodes[0] ?? assert.fail()
      const client = {
        request: (method: string, params: readonly unknown[]) =>
          rpcCall(http, method, params) as Promise<RpcOutcome>,
      }
      const { head } = await fetchRulesEvidence(client, BigInt(DEVNET_CHAIN_ID))

      for (const other of TIME_FORKS) {
        const rules = parseChainConfig(configAtFork(other, DEVNET_CHAIN_ID)).rulesAt(0, head.timestamp)
        const outcome = await probeRules(client, head, rules)
        assert.equal(
          outcome.kind,
          other === fork ? 'agrees' : 'differs',
          `${other}: ${JSON.stringify(outcome)}`,
        )
      }
    },
  )
