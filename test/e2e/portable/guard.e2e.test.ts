/**
 * The guard against real clients, without a cluster. Only an address that the chain refuses may make a served response
 * differ, and each of the conditions that the client needs must forward some call whose result would otherwise have
 * been wrong. With UPDATE=1 the recordings of the known chains are made again.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import type { Hex } from '#base/lib/bytes.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { fetchRulesEvidence } from '#master/rules/rules-evidence.ts'
import { startBor } from '#test/e2e/chains/bor-devnet.ts'
import { startBsc } from '#test/e2e/chains/bsc-devnet.ts'
import { startCoreth } from '#test/e2e/chains/coreth.ts'
import { OpDevnet } from '#test/e2e/chains/op-devnet.ts'
import { startBase } from '#test/e2e/execution-clients/base-devnet.ts'
import { startOpReth } from '#test/e2e/execution-clients/op-reth-devnet.ts'
import { type Alloc, DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { fund } from '#test/e2e/geth/wallet.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { shippedEntry } from '#test/support/known-chain.ts'
import { type Need, needs } from '#test/support/prerequisites.ts'
import { socketRequest } from '#test/support/socket-rpc.ts'
import { scaled } from '#test/support/wait.ts'
import { adversarialCalls, applicationCalls, mixCalls, openBed, programCalls } from './bed.ts'
import { type GuardedNode, type Request, runGuard } from './guard-run.ts'
import { programAlloc, SPECIAL, USER } from './programs.ts'
import { RECORDED_CHAINS, type RecordedNode, recorderOf, writeRecording } from './recording.ts'

const timeout = scaled(900_000)

interface Client {
  readonly peer: Need
  /** The conditions without which some result would be wrong. */
  readonly needed: readonly string[]
  start(
    alloc: Alloc,
    stack: AsyncDisposableStack,
  ): Promise<{ readonly http: string; readonly ipc?: string; readonly alloc: Alloc }>
}

const allocOf = (genesisFile: string): Alloc => JSON.parse(readFileSync(genesisFile, 'utf8')).alloc

const opReth = (lagoonBlock?: number): Client => ({
  peer: 'op-reth-binary',
  needed: ['call_no_code'],
  async start(alloc, stack) {
    const { node, genesis } = await startOpReth(stack, alloc, lagoonBlock)
    return { http: node.http, ipc: node.ipc, alloc: genesis['alloc'] as Alloc }
  },
})

const CLIENTS: Readonly<Record<RecordedNode | 'coreth' | 'op-geth', Client>> = {
  coreth: {
    peer: 'coreth',
    needed: ['call_opcode', 'call_unconfirmable'],
    async start(alloc, stack) {
      return { alloc, http: stack.adopt(await startCoreth({ alloc }), (node) => node.stop()).url }
    },
  },
  'op-geth': {
    peer: 'op-geth',
    needed: [],
    async start(alloc, stack) {
      const net = stack.adopt(await OpDevnet.start(alloc, 'portable'), (one) => one.stop())
      return { http: net.nodes[0].http, alloc: allocOf(net.genesisFile) }
    },
  },
  bsc: {
    peer: 'bsc',
    needed: ['call_no_code', 'call_gas'],
    async start(alloc, stack) {
      const { http, ipc, genesisFile } = stack.use(await startBsc(alloc))
      return { http, ipc, alloc: allocOf(genesisFile) }
    },
  },
  base: {
    peer: 'base-binary',
    needed: ['call_no_code'],
    async start(alloc, stack) {
      const { node, genesis } = await startBase(stack, alloc)
      return { http: node.http, ipc: node.ipc, alloc: genesis['alloc'] as Alloc }
    },
  },
  'op-reth-karst': opReth(),
  'op-reth-lagoon': opReth(0),
  bor: {
    peer: 'bor-binary',
    needed: ['call_opcode', 'call_halt'],
    async start(alloc, stack) {
      const { http, ipc, genesisFile } = stack.use(await startBor(alloc))
      return { http, ipc, alloc: allocOf(genesisFile) }
    },
  },
}

for (const [name, client] of Object.entries(CLIENTS))
  test(`no call or estimate that the guard serves differs from that of ${name}`, {
    ...needs('geth', client.peer),
    timeout,
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const { alloc, world } = await openBed()
    const node = await guardedNode(name, await client.start(alloc, stack))
    const kinds = Object.values({ ...applicationCalls(world), ...adversarialCalls(world) })
    const { profile, counts, differences } = await runGuard(node, [mixCalls(world), ...kinds].flat())

    t.diagnostic(
      `${profile.fork}, without ${profile.unconfirmed.join(' ')}, estimates: ${profile.hasEstimates}`,
    )
    t.diagnostic(JSON.stringify(counts))
    assert.deepEqual(differences, [])
    assert.ok(counts['call']?.calls, 'no call stayed local')
    assert.equal(counts['estimate'] !== undefined, profile.hasEstimates)
    for (const reason of client.needed)
      assert.ok(counts[reason]?.prevented, `${reason} has prevented no wrong result`)
  })

// A recording leaves out the bed's contracts, which are those of other projects.
for (const name of Object.keys(RECORDED_CHAINS) as RecordedNode[])
  test(`records ${name}`, {
    ...(process.env['UPDATE'] ? needs(CLIENTS[name].peer) : { skip: 'only with UPDATE=1' }),
    timeout,
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const started = await CLIENTS[name].start({ ...fund(USER), ...programAlloc() }, stack)
    const node = await guardedNode(name, started)
    const responses = {}

    const overIpc = recorderOf(requestOver(started.ipc ?? assert.fail()), responses)
    await overIpc('web3_clientVersion', [])
    await fetchRulesEvidence({ request: overIpc }, BigInt(DEVNET_CHAIN_ID))

    const calls = Object.values(programCalls()).flat()
    const request = recorderOf(node.request, responses)
    const { counts, differences } = await runGuard({ ...node, request }, calls)
    t.diagnostic(JSON.stringify(counts))
    assert.deepEqual(differences, [])
    writeRecording(name, { alloc: node.alloc, calls, counts, responses })
  })

async function guardedNode(
  name: string,
  { http, alloc }: { readonly http: string; readonly alloc: Alloc },
): Promise<GuardedNode> {
  // A client may add accounts of its own to the genesis.
  for (const address of SPECIAL) {
    const read = (method: string) => result(http, method, [address, '0x0']) as Promise<Hex>
    const code = await read('eth_getCode')
    if (code !== '0x')
      alloc[address] ??= { code, nonce: await read('eth_getTransactionCount'), balance: '0x0' }
  }

  return {
    request: async (method, params) => outcomeOf(await rpcCall(http, method, params)),
    alloc,
    refusedAccounts: name === 'bsc' ? shippedEntry(...RECORDED_CHAINS.bsc).refusedAccounts : [],
  }
}

function requestOver(ipc: string): Request {
  return async (method, params) =>
    outcomeOf(JSON.parse(await socketRequest(ipc, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))))
}

function outcomeOf(response: object): RpcOutcome {
  const outcome = response as RpcOutcome
  return 'error' in outcome ? { error: outcome.error } : { result: outcome.result }
}
