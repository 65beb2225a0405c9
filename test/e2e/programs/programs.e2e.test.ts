/**
 * Real programs run unchanged at geth and at a gateway that is attached to it, and must
 * produce the same output (P9 in docs/internals/promises.md). A proxy on the node's socket counts what they still cost the node.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { type Chain, startChain } from './chain.ts'
import { exportOldBlocks, type Program, READERS, SENDERS } from './programs.ts'
import { callsIn, recordCalls, type RecordedCall, summaryOf } from './recorded-calls.ts'

interface Traffic {
  /** What the program sent in its two runs. */
  readonly atGeth: readonly RecordedCall[]
  readonly atGateway: readonly RecordedCall[]
  /** What the master sent during the second run, apart from polling the head. */
  readonly atNode: readonly RecordedCall[]
}

/** Further checks, by program. */
const CHECKS: Readonly<Record<string, (traffic: Traffic) => void>> = {
  'forge test --fork-url': assertUsesAccountInfo,
  'ERC-4337 validations': ({ atNode }: Traffic) => assert.deepEqual(callsOf(atNode, /^debug_trace/), []),
  'forge script --broadcast': assertPollsStayOff,
  'Hardhat Ignition': assertPollsStayOff,
  "Safe's protocol kit": assertPollsStayOff,
} satisfies Partial<Record<keyof typeof READERS | keyof typeof SENDERS, unknown>>

test('programs give the same output at a gateway as at geth', {
  ...FULL_SIZE_ONLY,
  ...needs('geth', 'programs'),
  timeout: scaled(1_200_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const chain = await startChain(stack)
  // First, while nothing is cached.
  await t.test("ethereum-etl's export of old blocks costs the node no more than at geth", async (part) => {
    const { atGeth, atNode } = await compare(part, exportOldBlocks, chain)
    assert.ok(
      atNode.length > 0 && atNode.length <= atGeth.length,
      `${atNode.length} calls for ${atGeth.length}`,
    )
  })
  const check = async (part: TestContext, program: Program): Promise<void> => {
    const traffic = await compare(part, program, chain)
    CHECKS[part.name]?.(traffic)
  }
  for (const [name, program] of Object.entries(READERS)) await t.test(name, (part) => check(part, program))
  for (const [name, program] of Object.entries(SENDERS))
    await t.test(name, (part) => chain.whileMining(() => check(part, program)))
  await t.test(
    "ethereum-etl's export of old blocks costs the node nothing after a backfill",
    async (part) => {
      const gateway = await chain.restartWithBackfill()
      assert.deepEqual((await compare(part, exportOldBlocks, { ...chain, gateway })).atNode, [])
    },
  )
})

async function compare(t: TestContext, program: Program, chain: Chain): Promise<Traffic> {
  const runAt = (where: 'geth' | 'gateway') => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-program-'))
    t.after(() => rmSync(dir, { recursive: true, force: true }))
    const run = (url: string) => program({ ...chain.facts, ...chain[where], url, dir })
    return recordCalls(chain[where].url, run).catch((cause: unknown) => {
      throw new Error(`it failed at the ${where === 'geth' ? 'node' : where}: ${String(cause)}`, { cause })
    })
  }
  const { output: expected, calls: atGeth } = await runAt('geth')
  const sizes = Object.entries(expected).map(([name, { length }]) => ({ name, length }))
  t.diagnostic(sizes.map(({ name, length }) => `${name}: ${length} lines`).join(', '))
  assert.ok(sizes.length > 0 && sizes.every(({ length }) => length > 1), 'there is output to compare')
  const endRecording = chain.socket.record()
  const { output, calls: atGateway } = await runAt('gateway')
  const connections = endRecording().split('\0').map(callsIn)
  const atNode = connections.filter((calls) => !calls.every(isHeadPoll)).flat()
  for (const [where, calls] of Object.entries({ geth: atGeth, 'the gateway': atGateway, 'the node': atNode }))
    t.diagnostic(`calls at ${where}: ${summaryOf(calls)}`)
  assert.deepEqual(output, expected)
  return { atGeth, atGateway, atNode }
}

/**
 * Returns true for a call with which a master watches its node. Only a connection that has nothing else is left out,
 * because the master may also read the head for a forwarded call.
 */
function isHeadPoll({ method, first }: RecordedCall): boolean {
  if (method === 'eth_getBlockByNumber')
    return first === 'latest' || first === 'safe' || first === 'finalized'
  return /^(eth_syncing|eth_config|admin_nodeInfo)$/.test(method)
}

/** A fork sends its first `eth_getAccountInfo` together with the three calls that it replaces, and stays with the faster. */
function assertUsesAccountInfo({ atGateway }: Traffic): void {
  const outcomes = callsOf(atGateway, /^eth_getAccountInfo$/).map(({ hasFailed }) => hasFailed)
  assert.deepEqual(new Set(outcomes), new Set([false]))
}

function assertPollsStayOff({ atGateway, atNode }: Traffic): void {
  const polls = callsOf(atGateway, /^eth_getTransactionReceipt$/)
  assert.ok(polls.length > new Set(polls.map(({ first }) => first)).size, 'the program polls a receipt again')
  assert.deepEqual(callsOf(atNode, /^eth_getTransactionReceipt$/), [])
}

function callsOf(calls: readonly RecordedCall[], methods: RegExp): readonly RecordedCall[] {
  return calls.filter(({ method }) => methods.test(method))
}
