/**
 * Lets the trace of one transaction start close to it. Callers often trace a block's transactions one by one,
 * and replaying each one's predecessors takes quadratic time. So a block is divided into *steps* of
 * `STEP_TRANSACTIONS` transactions, and the state changes of each step are cached. That begins with the
 * block's second trace, so that a block that is traced only once avoids the cost of collecting them.
 *
 * Invariant: only the changes of a complete step are cached, and none that were computed from guessed values,
 * which a run uses for pages that are on disk and for keys that the store lacks.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { accountRecord } from '#ethereum/chain/delta/delta-builder.ts'
import type { StateChanges } from '#ethereum/chain/delta/delta.ts'
import { StagedState } from '#ethereum/chain/delta/staged-state.ts'
import { ACCOUNT_BYTES, type StateView } from '#ethereum/chain/state-view.ts'
import { type Replay, stateBeforeTransaction } from '#ethereum/evm/trace/block-session.ts'
import { type RpcContext, missingState } from '#replica/rpc/view/rpc-context.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'

export const STEP_TRANSACTIONS = 16
/** The cache entry that marks a block as having been traced once. */
const TRACED = { heldBytes: 0 }

/** The state changes of one step, and the number of logs that its transactions emitted. */
interface Step {
  readonly changes: StateChanges
  readonly logs: number
}

/**
 * Returns the index of the first transaction that a replay up to `index` has to run, which is the start of
 * the first step that is not cached. The result is valid until something is added to the cache, which may
 * evict a step.
 */
export function firstUncached(cache: RpcContext['cache'], hash: BlockHash, index: number): number {
  let to = STEP_TRANSACTIONS
  while (to <= index && cache.get(`step ${to} ${hash}`, () => undefined)) to += STEP_TRANSACTIONS
  return to - STEP_TRANSACTIONS
}

/**
 * Advances the replay of a stored block to a transaction at or before `index`. It reads no transaction before
 * `firstUncached`.
 *
 * @throws ForwardRequired if state is missing, and whatever the replay's `pace` throws
 */
export function resumeReplay(
  context: Pick<RpcContext, 'cache'> & {
    readonly storeView: Pick<RpcContext['storeView'], 'pageCache' | 'hasPartialState'>
  },
  replay: Replay,
  index: number,
): Replay {
  // Do not resume in the first step, or in the DAO fork's block, whose irregular state change is in no step.
  if (index < STEP_TRANSACTIONS || replay.rules.isDaoFork) return replay

  // On a block's first trace, only mark the block as traced.
  const { cache } = context
  const { hash } = replay.block.header
  if (firstUncached(cache, hash, STEP_TRANSACTIONS) === 0 && !cache.get(`traced ${hash}`, () => undefined)) {
    cache.set(`traced ${hash}`, TRACED)
    return replay
  }

  const changed: Uint8Array[] = []
  const view = new StagedState(withOwnersOfCode(replay.view, changed))
  let resumed = { ...replay, view, logsBefore: 0 }
  for (let to = STEP_TRANSACTIONS; to <= index; to += STEP_TRANSACTIONS) {
    const bytes = cache.get(`step ${to} ${hash}`, () => {
      const step = stateBeforeTransaction(resumed, to)
      // Cache nothing if the step has guessed the values of keys that the store lacks. The replay continues
      // without the cache, so that the same run also finds the missing keys of later transactions.
      if (context.storeView.pageCache.hasGuessedKeys) return undefined

      // Abort this run if it has guessed the values on a page that is on disk. It is repeated once that is
      // loaded.
      context.storeView.pageCache.endIfMissed()
      if ('reason' in step) throw missingState(context)
      return step.hasInvalid ? undefined : encodeStep(step)
    })
    // Stop at a step that cannot be cached. If it has an invalid transaction, the trace must run into that and fail.
    if (bytes === undefined) break

    const { changes, logs } = decodeStep(bytes)
    for (const { address } of changes.accounts) changed.push(address)
    view.apply(changes)
    resumed = { ...resumed, startIndex: to, logsBefore: resumed.logsBefore + logs }
  }
  return resumed
}

/**
 * Wraps a view so that, if some code is missing, it reads the `changed` accounts and tries again. A store
 * that lacks code fetches it by address, so it must have seen a read of the account that owns the code. An
 * account that a cached step has changed is read from that step instead, which the store does not see.
 */
function withOwnersOfCode(view: StateView, changed: readonly Uint8Array[]): StateView {
  return {
    account: (address, out) => view.account(address, out),
    slot: (address, slot, out) => view.slot(address, slot, out),
    blockHash: (number, out) => view.blockHash(number, out),
    ...(view.hasStorage && { hasStorage: view.hasStorage.bind(view) }),
    code(hash) {
      const code = view.code(hash)
      if (code !== undefined) return code
      for (const address of changed) view.account(address, new Uint8Array(ACCOUNT_BYTES))
      return view.code(hash)
    },
  }
}

/** Encodes a step as bytes, because as objects its changes would take several times as much memory. */
function encodeStep({ changes: { accounts, slots, cleared, codes }, logs }: Step): Uint8Array {
  const out = new ByteWriter(ACCOUNT_BYTES * 2 * (accounts.length + slots.length))
  const list = <T>(items: readonly T[], write: (item: T) => void): void => {
    out.u32(items.length)
    for (const item of items) write(item)
  }

  list(accounts, ({ address, after }) => {
    out.raw(address)
    out.u8(after === undefined ? 0 : 1)
    if (after !== undefined) out.raw(accountRecord(after))
  })
  list(slots, ({ address, key, value }) => {
    for (const field of [address, key, value]) out.raw(field)
  })
  list(cleared, (address) => out.raw(address))
  list(codes, ({ hash, code }) => {
    out.raw(hash)
    out.sized(code)
  })
  out.u32(logs)
  return out.done().slice()
}

function decodeStep(bytes: Uint8Array): Step {
  const from = new ByteReader(bytes)
  const list = <T>(read: () => T): T[] => Array.from({ length: from.u32() }, read)
  const changes = {
    accounts: list(() => ({
      address: from.raw(20),
      after:
        from.u8() === 0 ? undefined : { nonce: from.raw(8), balance: from.raw(32), codeHash: from.raw(32) },
    })),
    slots: list(() => ({ address: from.raw(20), key: from.raw(32), value: from.raw(32) })),
    cleared: list(() => from.raw(20)),
    codes: list(() => ({ hash: from.raw(32), code: from.sized() })),
  }
  return { changes, logs: from.u32() }
}
