/**
 * The guard against real clients, without a cluster. No served result may differ, and each of the conditions that the
 * client needs must forward some call whose result would otherwise have been wrong.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { environmentOf, originOf, runProgram } from '#ethereum/evm/portable/profile.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { complete } from '#base/lib/steps.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { probeBlock } from '#master/forwarding/portable-calls.ts'
import { startBsc } from '#test/e2e/chains/bsc-devnet.ts'
import { startCoreth } from '#test/e2e/chains/coreth.ts'
import type { Alloc } from '#test/e2e/geth/devnet.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { adversarialCalls, applicationCalls, type Call, mixCalls, openBed } from './bed.ts'
import { startMembers } from './members.ts'
import { SPECIAL } from './programs.ts'

const CLIENTS = {
  coreth: {
    needed: ['call_opcode', 'call_unconfirmed'],
    async start(alloc: Alloc, stack: AsyncDisposableStack) {
      return { alloc, url: stack.adopt(await startCoreth({ alloc }), (node) => node.stop()).url }
    },
  },
  bsc: {
    needed: ['call_no_code', 'call_gas'],
    async start(alloc: Alloc, stack: AsyncDisposableStack) {
      const { http, genesisFile } = stack.use(await startBsc(alloc))
      return { url: http, alloc: JSON.parse(readFileSync(genesisFile, 'utf8')).alloc as Alloc }
    },
  },
} as const

for (const [name, { needed, start }] of Object.entries(CLIENTS))
  test(`no result that the guard serves differs from that of ${name}`, {
    ...needs('geth', name as keyof typeof CLIENTS),
    timeout: scaled(900_000),
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const { alloc: given, world } = await openBed()
    const { url, alloc } = await start(given, stack)
    // A client may add accounts of its own to the genesis.
    for (const address of SPECIAL) {
      const read = (method: string) => result(url, method, [address, '0x0']) as Promise<Hex>
      const [code, nonce] = [await read('eth_getCode'), await read('eth_getTransactionCount')]
      if (code !== '0x') alloc[address] ??= { code, nonce, balance: '0x0' }
    }
    const genesis = parseGenesis(
      JSON.stringify({ config: { chainId: 1 }, gasLimit: '0x1', difficulty: '0x1', alloc }),
    )
    const { hash } = (await result(url, 'eth_getBlockByNumber', ['0x0', false])) as Header
    const [header, view] = [{ ...genesis.header, hash }, MapState.fromGenesis(genesis)]
    const call = (params: readonly unknown[]) => rpcCall(url, 'eth_call', params) as Promise<RpcOutcome>
    const { serve } = stack.use(startMembers({ header, view, call }, createClock())).replicas[0]

    const profile = await probeBlock(call, header)
    t.diagnostic(`${profile.fork}, without ${profile.unconfirmed.join(' ')}`)
    const context = {
      view,
      environment: environmentOf(profile),
      gas: BigInt(profile.gasCap),
      origin: originOf(profile),
      pace: unpaced,
    }
    const unguarded = (json: Call): string | undefined => {
      if (json.from !== undefined || json.to === undefined) return undefined
      const outcome = complete(runProgram({ call: json }, context))
      return 'output' in outcome
        ? (outcome.kind === 'reverted' ? 'revert ' : '') + toHex(outcome.output)
        : undefined
    }
    const calls = [
      mixCalls(world),
      ...Object.values({ ...applicationCalls(world), ...adversarialCalls(world) }),
    ].flat()
    const counts: Record<string, { calls: number; wrong: number }> = {}
    for (const json of calls) {
      let served = serve(json)
      for (let tries = 0; tries < 20 && /no_profile|unconfirmed/.test(served); tries++)
        served = await sleep(25).then(() => serve(json))
      const theirs = await call([json, '0x0'])
      const isRevert = 'error' in theirs && theirs.error.message.startsWith('execution reverted')
      const truth =
        'result' in theirs
          ? theirs.result
          : isRevert
            ? `revert ${(theirs.error.data as Hex) ?? '0x'}`
            : 'error'
      const isLocal = !served.startsWith('call_')
      if (isLocal) assert.equal(served, truth, JSON.stringify(json))
      const count = (counts[isLocal ? 'local' : served] ??= { calls: 0, wrong: 0 })
      count.calls++
      if (!isLocal && (unguarded(json) ?? truth) !== truth) count.wrong++
    }
    t.diagnostic(JSON.stringify(counts))
    assert.ok(counts['local']?.calls, 'no call stayed local')
    for (const reason of needed) assert.ok(counts[reason]?.wrong, `${reason} has prevented no wrong result`)
  })
