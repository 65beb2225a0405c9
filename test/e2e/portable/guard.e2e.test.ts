/**
 * The guard against real clients, without a cluster. Each call of the bed runs as a call and as an estimate. Only an
 * address that the chain refuses may make a served response differ, and each of the conditions that the client needs
 * must forward some call whose result would otherwise have been wrong.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { environmentOf, originOf } from '#ethereum/evm/portable/profile.ts'
import { runProgram } from '#ethereum/evm/portable/program.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { complete } from '#base/lib/steps.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { type NodeCall, probeBlock } from '#master/forwarding/portable/node-checks.ts'
import { startBsc } from '#test/e2e/chains/bsc-devnet.ts'
import { startCoreth } from '#test/e2e/chains/coreth.ts'
import { OpDevnet } from '#test/e2e/chains/op-devnet.ts'
import type { Alloc } from '#test/e2e/geth/devnet.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { shippedEntry } from '#test/support/known-chain.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { adversarialCalls, applicationCalls, type Call, mixCalls, openBed } from './bed.ts'
import { type Served, startMembers, type Thread } from './members.ts'
import { SPECIAL } from './programs.ts'

const METHODS = { call: 'eth_call', estimate: 'eth_estimateGas' } as const
const ESTIMATE_TOLERANCE = 0.016

const allocOf = (genesisFile: string): Alloc => JSON.parse(readFileSync(genesisFile, 'utf8')).alloc

/** `needed` are the conditions without which some result would be wrong. */
const CLIENTS = {
  coreth: {
    needed: ['call_opcode', 'call_unconfirmable'],
    async start(alloc: Alloc, stack: AsyncDisposableStack) {
      return { alloc, url: stack.adopt(await startCoreth({ alloc }), (node) => node.stop()).url }
    },
  },
  bsc: {
    needed: ['call_no_code', 'call_gas'],
    async start(alloc: Alloc, stack: AsyncDisposableStack) {
      const { http, genesisFile } = stack.use(await startBsc(alloc))
      return { url: http, alloc: allocOf(genesisFile) }
    },
  },
  'op-geth': {
    needed: [],
    async start(alloc: Alloc, stack: AsyncDisposableStack) {
      const net = stack.adopt(await OpDevnet.start(alloc, 'portable'), (one) => one.stop())
      return { url: net.nodes[0].http, alloc: allocOf(net.genesisFile) }
    },
  },
} as const

for (const [name, { needed, start }] of Object.entries(CLIENTS))
  test(`no call or estimate that the guard serves differs from that of ${name}`, {
    ...needs('geth', name as keyof typeof CLIENTS),
    timeout: scaled(900_000),
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const { alloc: given, world } = await openBed()
    const { url, alloc } = await start(given, stack)
    const { header, view } = await genesisOf(url, alloc)

    // Leave out the samples, which would hide a wrong result by refuting it.
    const call: NodeCall = (method, params) => rpcCall(url, method, params) as Promise<RpcOutcome>
    const members = stack.use(
      startMembers({ headers: [header], view, call: (request) => call(...request) }, createClock()),
    )
    if (name === 'bsc') members.entry.refusedAccounts = [...shippedEntry('BNB Smart Chain').refusedAccounts]
    members.node.onLink = (message) => (JSON.stringify(message).includes('"kind":"sample"') ? {} : message)

    const profile = await probeBlock(call, header)
    t.diagnostic(
      `${profile.fork}, without ${profile.unconfirmed.join(' ')}, estimates: ${profile.hasEstimates}`,
    )
    const context = {
      view,
      environment: environmentOf(profile),
      gas: BigInt(profile.gasCap),
      origin: originOf(profile),
      pace: unpaced,
    }
    const unguarded = (json: Call): string | undefined => {
      const outcome = complete(runProgram({ call: json }, context))
      if (!('output' in outcome)) return undefined
      return (outcome.kind === 'reverted' ? 'revert ' : '') + toHex(outcome.output)
    }

    const calls = [
      mixCalls(world),
      ...Object.values({ ...applicationCalls(world), ...adversarialCalls(world) }),
    ].flat()
    const counts: Record<string, { calls: number; prevented: number }> = {}
    const differences: object[] = []
    for (const json of calls)
      for (const method of ['call', 'estimate'] as const) {
        const served = await sendUntilChecked(members.replicas[0], json, method)
        const truth = servedBy(await call(METHODS[method], [json, '0x0']))

        const isLocal = !served.startsWith('call_')
        const count = (counts[isLocal ? method : served] ??= { calls: 0, prevented: 0 })
        count.calls++
        if (!isLocal && method === 'call' && (unguarded(json) ?? truth) !== truth) count.prevented++

        if (isLocal && !isSame(served, truth, method)) differences.push({ method, json, served, truth })
      }

    t.diagnostic(JSON.stringify(counts))
    assert.deepEqual(differences, [])
    assert.ok(counts['call']?.calls, 'no call stayed local')
    assert.equal(counts['estimate'] !== undefined, profile.hasEstimates)
    for (const reason of needed)
      assert.ok(counts[reason]?.prevented, `${reason} has prevented no wrong result`)
  })

/** Returns the node's first block, and its state. */
async function genesisOf(url: string, alloc: Alloc): Promise<{ header: Header; view: MapState }> {
  // A client may add accounts of its own to the genesis.
  for (const address of SPECIAL) {
    const read = (method: string) => result(url, method, [address, '0x0']) as Promise<Hex>
    const code = await read('eth_getCode')
    if (code !== '0x')
      alloc[address] ??= { code, nonce: await read('eth_getTransactionCount'), balance: '0x0' }
  }

  const block = (await result(url, 'eth_getBlockByNumber', ['0x0', false])) as Record<string, Hex>
  const { gasLimit, baseFeePerGas } = block
  const genesis = parseGenesis(JSON.stringify({ config: { chainId: 1 }, gasLimit, difficulty: '0x1', alloc }))
  const header = {
    ...genesis.header,
    hash: block['hash'],
    baseFeePerGas: BigInt(baseFeePerGas ?? 0),
  } as Header
  return { header, view: MapState.fromGenesis(genesis) }
}

/** Repeats a call while the node's budget keeps it from being checked. */
async function sendUntilChecked(thread: Thread, json: Call, method: keyof typeof METHODS): Promise<Served> {
  for (let tries = 1; ; tries++) {
    const served = await thread.send(json, { method })
    if (tries === 20 || !/no_profile|unconfirmed/.test(served)) return served
    await sleep(100)
  }
}

function servedBy(outcome: RpcOutcome): string {
  if ('result' in outcome) return String(outcome.result)
  const { message, data = '0x' } = outcome.error
  return message.startsWith('execution reverted') ? `revert ${data as Hex}` : 'error'
}

function isSame(served: string, truth: string, method: keyof typeof METHODS): boolean {
  if (served === truth) return true
  return method === 'estimate' && Math.abs(Number(served) / Number(truth) - 1) <= ESTIMATE_TOLERANCE
}
