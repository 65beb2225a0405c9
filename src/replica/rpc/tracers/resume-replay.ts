/**
 * Lets the trace of one transaction start close to it. Callers often trace a block's transactions one by one, and replaying
 * each one's predecessors takes quadratic time. So from a block's second trace on, the state changes of each step of a
 * few transactions are cached. A single trace does not pay for collecting them.
 *
 * Invariant: only the changes of a complete step are cached, and none that follow from a guess.
 */
import { accountRecord } from '#chain/delta/delta-builder.ts'
import type { StateChanges } from '#chain/delta/delta.ts'
import { StagedState } from '#chain/delta/staged-state.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH } from '#chain/state-view.ts'
import { type Replay, stateBeforeTransaction } from '#evm/trace/block-session.ts'
import { equalBytes, fromHex } from '#lib/bytes.ts'
import { type RpcContext, missingState } from '#replica/rpc/view/rpc-context.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'
import { createDeadline } from './deadline.ts'
import type { TraceContext } from './trace-block.ts'

export const STEP_TRANSACTIONS = 16
const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)
const TRACED = { heldBytes: 0 }

interface Step {
  readonly changes: StateChanges
  readonly logs: number
}

/**
 * Advances the replay of a stored block to a transaction at or before `index`.
 *
 * @throws RpcFailure on a timeout; ForwardRequired if state is missing
 */
export function resumeReplay(
  context: TraceContext &
    Pick<RpcContext, 'cache'> & { readonly snapshot: Pick<RpcContext['snapshot'], 'pageCache'> },
  replay: Omit<Replay, 'pace'>,
  index: number,
): Omit<Replay, 'pace'> {
  // The irregular state change of the DAO fork is in no step.
  if (index < STEP_TRANSACTIONS || replay.rules.isDaoFork) return replay
  const { cache } = context
  const { hash } = replay.block.header
  if (cache.get(`traced ${hash}`, () => undefined) === undefined) {
    cache.set(`traced ${hash}`, TRACED)
    return replay
  }
  const { pace } = createDeadline(context)
  const view = new StagedState(replay.view)
  const record = new Uint8Array(ACCOUNT_BYTES)
  let resumed = { ...replay, view, logsBefore: 0 }
  for (let to = STEP_TRANSACTIONS; to <= index; to += STEP_TRANSACTIONS) {
    const bytes = cache.get(`step ${to} ${hash}`, () => {
      const step = stateBeforeTransaction({ ...resumed, pace }, to)
      context.snapshot.pageCache.endIfMissed()
      return 'reason' in step ? undefined : encodeStep(step)
    })
    if (bytes === undefined) throw missingState(context)
    const { changes, logs } = decodeStep(bytes)
    // A view can fetch missing code only for a contract that it has read.
    for (const { address, after } of changes.accounts)
      if (after !== undefined && !equalBytes(after.codeHash, EMPTY_CODE)) replay.view.account(address, record)
    view.apply(changes)
    resumed = { ...resumed, startIndex: to, logsBefore: resumed.logsBefore + logs }
  }
  return resumed
}

/** As objects, the changes would take several times as much memory. */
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
