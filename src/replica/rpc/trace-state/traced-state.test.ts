import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { fullWitness } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock, type World } from '#ethereum/evm/testing/world.ts'
import { stateBeforeTransaction } from '#ethereum/evm/trace/block-session.ts'
import { bigintTo, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import type { SuppliedState } from '#replica/rpc/state-fetch/state-need.ts'
import { type RpcContext, ForwardRequired } from '#replica/rpc/view/rpc-context.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { stateOfBlock, stateOfCalls } from './traced-state.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const worldWith = (value: bigint): World =>
  createWorld({ 1: { balance: 10n ** 18n }, 2: { code: code('5 SLOAD'), storage: { 5: value } } })
const world = worldWith(6n)
const block = nextBlock(world, [{ from: address(1), to: address(2), nonce: 0 }])

function witnessOf({ header, view }: World): SuppliedState {
  const lists = Object.entries({ ...fullWitness(header, view) })
  return {
    of: 1,
    kind: 'witness',
    json: Object.fromEntries(lists.map(([name, list]) => [name, list.map((bytes) => toHex(bytes))])),
  }
}

/** A partial-state store that starts at the world's block. */
function replica() {
  const base = openBaseStore(memoryKeyValue())
  const store = openStore(memoryKeyValue(), { compress: stored, base })
  const identity = { ...createChainBuilder().identity, genesisHash: world.header.hash }
  store.initialise(identity, { header: world.header, hashesBelow: new Uint8Array(0) })
  /** Runs a trace and returns the forward that it throws, or undefined if it needs no state. */
  const forwardOf = (supplied: SuppliedState, run = runBlock): ForwardRequired | undefined => {
    const storeView = store.view()
    try {
      run({
        storeView,
        supplied,
        head: { ...storeView.heads, position: 0 },
        announcedNumber: 0,
        config: world.config,
        cache: createResultCache(0, createMeterRegistry()),
        gasMax: 0n,
        options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 0 },
        settings: DEFAULT_SETTINGS,
        nowMs: () => 0,
        pace: unpaced,
      })
      return undefined
    } catch (error) {
      if (error instanceof ForwardRequired) return error
      throw error
    } finally {
      storeView.release()
    }
  }
  return { base, forwardOf }
}

function runBlock(context: RpcContext): void {
  const replay = { block, rules: world.rules, view: context.storeView.stateAt(0), pace: unpaced }
  assert.ok(!('reason' in stateBeforeTransaction({ ...replay, view: stateOfBlock(context, replay) }, 1)))
}

test('one witness supplies all the state that a block reads', () => {
  const { base, forwardOf } = replica()
  assert.equal(forwardOf({ kind: 'nothing' })?.need?.kind, 'witness')
  const need = forwardOf(witnessOf(world))?.need
  assert.ok(need?.kind === 'keep')
  base.insert(need.first, need.found)
  assert.equal(forwardOf({ kind: 'nothing' }), undefined)
})

test('a mismatched or malformed witness supplies nothing and is not requested again', () => {
  const { forwardOf } = replica()
  for (const supplied of [witnessOf(worldWith(7n)), { of: 1, kind: 'witness', json: null } as const]) {
    const need = forwardOf(supplied)?.need
    assert.deepEqual(need?.kind === 'keep' && need.found, [])
  }
  assert.equal(forwardOf({ of: 1, kind: 'nothing' })?.need?.kind, 'keys')
})

test('a block that is too old for a witness is rejected with the available range', () => {
  const { forwardOf } = replica()
  assert.match(
    JSON.stringify(forwardOf({ of: 1, kind: 'noWitness', oldestState: 1 })?.fallback),
    /-32000.*witnesses of blocks 2 to/,
  )
  assert.equal(forwardOf({ of: 1, kind: 'noWitness', oldestState: 0 })?.need?.kind, 'keys')
})

test('a traced call takes only keys from the prestate tracer, never values', () => {
  const { forwardOf } = replica()
  const call = (context: RpcContext): void =>
    void stateOfCalls(context, 0, [{ call: {} }])?.account(address(1), new Uint8Array(72))
  assert.equal(forwardOf({ kind: 'nothing' }, call)?.need?.kind, 'prestates')
  const who = toHex(address(2))
  const slot = toHex(bigintTo(5n, 32))
  const jsons = [undefined, { garbled: 1, [who]: { storage: { [slot]: '0x1' } } }]
  const need = forwardOf({ of: 'calls', kind: 'prestates', jsons }, call)?.need
  assert.deepEqual(need?.kind === 'keys' && need.cold.keys.slice(1), [
    { kind: 'account', address: who },
    { kind: 'slot', address: who, slot },
  ])
})
