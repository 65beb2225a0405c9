/**
 * A random walk of a store that fetches all state on demand, beside one that has it all. Keys are read at old blocks and
 * on side chains, and a fetch may end after further blocks, reorgs and prunes. A key is either missing or right.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { bigintTo, fromHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { type FetchedValue, openBaseStore } from '#store/base-state/base.ts'
import { branchView } from '#store/branch-view.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { createChainBuilder, headerOf, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { stateOfBlock, stateOfCalls } from '#replica/rpc/trace-state/traced-state.ts'
import { ForwardRequired, type RpcContext, viewAt } from '#replica/rpc/view/rpc-context.ts'
import type { MissingKeys } from './missing-keys.ts'

const ADDRESSES = [1, 2, 3].map((n) => makeAddress(n))
const WORDS = [0n, 1n].map((n) => bigintTo(n, 32))
const KEYS = ADDRESSES.flatMap((address) => [undefined, ...WORDS].map((slot) => ({ address, slot })))
const ACCOUNT = { nonce: 1n, balance: 1n, codeHash: fromHex(EMPTY_CODE_HASH) }

type Key = (typeof KEYS)[number]

function read(view: StateView, { address, slot }: Key): FetchedValue | undefined {
  const out = new Uint8Array(slot ? 32 : ACCOUNT_BYTES)
  const lookup = slot ? view.slot(address, slot, out) : view.account(address, out)
  if (lookup === Lookup.missing) return undefined
  return slot
    ? { kind: 'slot', address, slot, value: out }
    : { kind: 'account', address, account: lookup === Lookup.found ? out : undefined }
}

/** The views through which a replica reads the state after block `number`. Each fetches missing keys in its own way. */
const VIEWS = {
  plain: (context, number) => viewAt(context, { kind: 'number', number }),
  calls: (context, number) =>
    stateOfCalls({ ...context, supplied: { kind: 'nothing', of: 'calls' } }, number, []),
  nextBlock(context, number) {
    if (number === context.head.head.number) return undefined
    const replay = { block: { header: context.storeView.header(number + 1) } }
    return stateOfBlock({ ...context, supplied: { kind: 'nothing', of: number + 1 } }, replay as never)
  },
} satisfies Record<string, (context: RpcContext, number: number) => StateView | undefined>

function walk(seed: number, counts: Record<'right' | 'fetched' | 'onSideChains', number>): void {
  const { pick, between, chance } = createPrng(seed)
  const chain = createChainBuilder({
    accounts: ADDRESSES.map((address) => ({ address, after: ACCOUNT })),
    slots: KEYS.flatMap(({ address, slot }) => (slot ? { address, key: slot, value: bigintTo(9n, 32) } : [])),
  })
  const base = openBaseStore(memoryKeyValue())
  const whole = openStore(memoryKeyValue(), { compress: stored })
  const partial = openStore(memoryKeyValue(), { compress: stored, policy: EAGER_MERGES, base })
  whole.initialise(chain.identity, chain.genesis)
  partial.initialise(chain.identity, { header: chain.genesis.header, hashesBelow: new Uint8Array(0) })
  const frames: Frame[] = []
  const fetches: (() => void)[] = []
  /** The values of `KEYS` after every block that was ever built, by its hash. */
  const states = new Map<string, (FetchedValue | undefined)[]>()
  let sideChain: Frame[] = []
  let oldest = 0

  const record = (): void =>
    withView(whole, ({ heads: { head }, stateAt }) => {
      const values = KEYS.map((key) => read(stateAt(head.number), key))
      states.set(head.hash, values)
    })
  const block = (stores = [whole, partial]): void => {
    const frame = withView(whole, (storeView) => {
      const state = storeView.stateAt(frames.length)
      const address = pick(ADDRESSES)
      const isDeleted = state.account(address, new Uint8Array(ACCOUNT_BYTES)) === Lookup.found && chance(0.2)
      const made = chain.next({
        parent: frames.at(-1) ?? chain.genesis,
        extra: `${states.size}`,
        accounts: [{ address, after: isDeleted ? undefined : { ...ACCOUNT, balance: BigInt(states.size) } }],
        slots: isDeleted ? [] : [{ address, key: pick(WORDS), value: pick(WORDS) }],
        cleared: isDeleted && state.hasStorage?.(address) ? [address] : [],
      })
      return { ...made, before: valuesBefore(made.delta, state) }
    })
    frames.push(frame)
    for (const store of stores) store.commit((writer) => writer.apply(frame))
    record()
  }
  const reorg = (): void => {
    sideChain = frames.splice(between(Math.max(oldest, frames.length - 3), frames.length))
    for (const store of [whole, partial]) for (const _ of sideChain) store.commit((writer) => writer.undo())
  }
  /** A replica never applies a block that is replaced within one commit. */
  const skippedBlock = (): void => {
    block([whole])
    sideChain = frames.splice(-1)
    whole.commit((writer) => writer.undo())
  }
  const prune = (): void => {
    oldest = between(oldest, Math.max(oldest, frames.length - 4))
    partial.commit((writer) => writer.pruneHistory(oldest, 100))
  }
  const check = (): void =>
    withView(partial, (canonical) => {
      const onSide = sideChain.length > 0 && chance(0.5)
      const storeView = onSide ? branchView(canonical, sideChain) : canonical
      const last = storeView.heads.head.number
      if (storeView.historyFrom > last) return
      if (onSide) counts.onSideChains++
      // The served head may be behind the store's.
      const head = onSide ? last : between(Math.max(oldest, last - 2), last)
      const number = between(Math.max(oldest, head - 3), head)
      const i = between(0, KEYS.length - 1)
      const expected = states.get(storeView.hashAt(number) ?? '')?.[i]
      const where = `seed ${seed}, key ${i}, block ${number}`
      const missed = ({ first, block: at }: MissingKeys): void => {
        const fetched = states.get(at)?.[i] ?? assert.fail()
        assert.deepEqual(fetched, expected, `${where}: it is fetched at a block where it has changed`)
        fetches.push(() => base.insert(first, [fetched]))
      }
      const context = {
        storeView,
        head: { head: refOf(storeView.header(head) ?? headerOf(chain.genesis)) },
        missed,
      }
      try {
        const view = pick(Object.values(VIEWS))(context as RpcContext, number)
        const value = view && read(view, KEYS[i] as Key)
        if (value === undefined) return
        assert.deepEqual(value, expected, where)
        counts.right++
      } catch (error) {
        if (!(error instanceof ForwardRequired)) throw error
        if (error.need?.kind === 'keys') missed(error.need.cold)
      }
    })
  const merge = (): void => void partial.commit((writer) => writer.merge())
  const endFetch = (): void => {
    counts.fetched += Math.min(fetches.length, 1)
    fetches.splice(between(0, Math.max(0, fetches.length - 1)), 1)[0]?.()
  }

  record()
  const steps = [block, block, block, reorg, skippedBlock, prune, merge, endFetch, endFetch, endFetch]
  for (let i = 0; i < 60; i++) (chance(0.6) ? check : pick(steps))()
}

test('a key that was fetched at one block is right at every other', () => {
  const counts = { right: 0, fetched: 0, onSideChains: 0 }
  for (let seed = 1; seed <= 20; seed++) walk(seed, counts)
  for (const [name, count] of Object.entries(counts)) assert.ok(count > 50, `${name}: ${count}`)
})
