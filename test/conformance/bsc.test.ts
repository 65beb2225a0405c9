/**
 * Replays a BNB Smart Chain node (the suite `bsc-devnet`) behind a gateway and a master's forwarder, and for `doctor`.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { brotliDecompressSync } from 'node:zlib'
import '#test/support/wasm.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { describeMissingRules } from '#cli/doctor/missing-rules.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchGenesisHeader } from '#master/client/fetch.ts'
import { assertIpcMethod } from '#master/client/ipc-allowlist.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { fetchRules } from '#master/rules/chain-config.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { unknownMethod } from '#ethereum/rpc/methods/unknown-method.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { needs, testData } from '#test/support/prerequisites.ts'

/** The block at which most responses were recorded. */
const HEAD = 270
const FILTER = 'eth_newFinalizedHeaderFilter'

type Answer = { readonly method: string; readonly params: unknown[] } & RpcOutcome
type Block = { readonly hash: BlockHash; readonly transactions: readonly { readonly hash: string }[] }

function read<T>(name: string): T[] {
  const file = readFileSync(join(testData('bsc-devnet'), `${name}.json.br`))
  return Object.values(JSON.parse(brotliDecompressSync(file).toString()))
}

/** Creates a node that serves the recorded blocks, and otherwise only calls with exactly the recorded parameters. */
function recordedNode(hidden: readonly string[] = []) {
  const answers = read<Answer>('answers').filter(({ method }) => method && !hidden.includes(method))
  const blocks = read<{ block: Block }>('blocks').map(({ block }) => block)
  const received: string[] = []
  const nodeHead = { number: HEAD }
  const request: ExecutionClient['request'] = async (method, params) => {
    assertIpcMethod(method)
    received.push(method)
    const [first] = params
    if (method === 'eth_getBlockByNumber')
      return { result: blocks[first === 'latest' ? nodeHead.number : Number(first)] ?? null }
    if (method === 'eth_getTransactionByHash')
      return { result: blocks.flatMap(({ transactions }) => transactions).find(({ hash }) => hash === first) }
    const found = answers.find((one) => one.method === method && isDeepStrictEqual(one.params, params))
    return found ?? { error: unknownMethod({ method, params }) }
  }
  const call: ExecutionClient['call'] = async (method, params) => resultOf(await request(method, params))
  const own = answers.filter(({ method }) => !(method in METHODS) && method !== 'admin_nodeInfo')
  return { client: { request, call } as ExecutionClient, blocks, own, received, nodeHead }
}

function resultOf(outcome: RpcOutcome): unknown {
  return 'result' in outcome ? outcome.result : assert.fail(outcome.error.message)
}

async function openGateway(forwardMethods: readonly string[] = []) {
  const node = recordedNode()
  const ref = (number: number) => ({ number, hash: (node.blocks[number] as Block).hash })
  const at = { position: 5, head: ref(HEAD), safe: ref(HEAD - 1), finalized: ref(HEAD - 2) }
  const none = () => undefined
  const stage = await openHarness({ replicas: [{ respond: none, at }], masters: [none], forwardMethods })
  for (const master of stage.masters) {
    master.client = { ...master.client, ...at.head }
    master.forward = createForwarder({
      client: node.client,
      callsMax: 32,
      clientState: () => master.client.state,
      metrics: createMasterMetrics(createMeterRegistry()),
    })
    master.changed()
  }
  await stage.clock.advance(200)
  const ask = async (method: string, params: unknown[]) => (await stage.post(rpc(method, params))).json
  return { ...stage, ...node, ask }
}

test(
  "a gateway returns the results of BSC's own reads, pinned to its head",
  needs('bsc-devnet'),
  async () => {
    await using stage = await openGateway()
    const reads = stage.own.filter(({ method }) => method !== FILTER)
    assert.equal(reads.length, 12)
    for (const answer of reads) {
      const { method, params } = answer
      const byTag = params.map((value) => (Number(value) === HEAD ? 'latest' : value))
      for (const form of [params, byTag, ...(method.startsWith('parlia_') ? [[]] : [])])
        assert.deepEqual(
          await stage.ask(method, form),
          { jsonrpc: '2.0', id: 1, result: resultOf(answer) },
          method,
        )
    }
  },
)

test('a finalized block is withheld while it may be after the served head', needs('bsc-devnet'), async () => {
  await using stage = await openGateway()
  stage.nodeHead.number = HEAD + 1
  for (const { method, params } of stage.own.filter((one) => one.method.startsWith('eth_getFinalized'))) {
    assert.equal((await stage.ask(method, params)).result, undefined, method)
    assert.ok(stage.received.includes(method))
  }
})

test(
  "BSC's methods with side effects reach no node, even if they are named",
  needs('bsc-devnet'),
  async () => {
    const methods = [FILTER, 'eth_newVotesFilter', 'mev_sendBid', 'mev_sendBidBlock', 'miner_stopMev']
    await using stage = await openGateway(['*', ...methods])
    for (const method of methods) assert.equal((await stage.ask(method, [])).error.code, -32601)
    assert.deepEqual(stage.received, [])
  },
)

test(
  'doctor advises a config file only if it cannot tell that the chain is BSC',
  needs('bsc-devnet'),
  async () => {
    const describe = async (...hidden: string[]) => {
      const { client } = recordedNode(hidden)
      const chain = { chainId: 1_337n, genesis: await fetchGenesisHeader(client), isDev: false }
      const verdict = await fetchRules(client, chain)
      assert.equal(verdict.confirmedBy, 'nothing')
      return describeMissingRules(client, verdict)
    }
    const signs = ['admin_nodeInfo', 'eth_getFinalizedHeader']
    for (const hidden of signs) {
      const { text, remedy } = await describe(hidden)
      assert.match(text, new RegExp(`no rule set for BNB Smart Chain.*${FILTER}`))
      assert.equal(remedy, undefined)
    }
    assert.match((await describe(...signs)).remedy ?? '', /--chain FILE/)
  },
)
