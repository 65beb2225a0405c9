/**
 * A subscriber to `stateChanges` for tests. It keeps a copy of the state by writing each event's values over
 * it, and compares that copy with the true state. The copy is keyed by the hashes of addresses and slots.
 */
import type { AccountChange } from '#ethereum/chain/delta/delta.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import type { StateFilter } from '#ethereum/rpc/decode/state-filter.ts'
import type { StateChange } from '#ethereum/rpc/subscriptions/state-changes/change.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

/** The true state of a block, by address and slot. */
interface State {
  readonly accounts: ReadonlyMap<string, NonNullable<AccountChange['after']>>
  readonly slots: ReadonlyMap<string, ReadonlyMap<string, Uint8Array>>
}

/** A copy of the keys that a filter selects. */
export class StateMirror {
  readonly #filter: StateFilter
  #copy: Map<string, string> | undefined

  constructor(filter: StateFilter) {
    this.#filter = filter
  }

  /**
   * Applies an event, and returns a key whose value then differs from the true one, if there is any.
   *
   * @param state the true state of the event's block. The copy is filled from it at the first event, and for
   * *invalidated* storage, which a reorg has restored without the event listing its slots.
   */
  apply(change: StateChange, state: State): string | undefined {
    const truth = selected(state, this.#filter)
    const copy = (this.#copy ??= new Map(truth))

    // Forget the storage that was cleared or invalidated, and read the invalidated storage again.
    const both = (plain: string[] = [], hashed: string[] = []) => [...plain.map(hashOf), ...hashed]
    const invalidated = both(change.invalidatedStorage, change.hashedInvalidatedStorage)
    for (const owner of [...both(change.clearedStorage, change.hashedClearedStorage), ...invalidated])
      for (const key of copy.keys()) if (key.startsWith(`${owner}0x`)) copy.delete(key)
    for (const owner of invalidated)
      for (const [key, value] of truth) if (key.startsWith(`${owner}0x`)) copy.set(key, value)

    writeValues(copy, { accounts: change.accounts, storage: change.storage }, hashOf)
    writeValues(copy, { accounts: change.hashedAccounts ?? {}, storage: change.hashedStorage ?? {} }, String)

    return [...truth.keys(), ...copy.keys()].find((key) => truth.get(key) !== copy.get(key))
  }
}

/** Writes changed accounts and slots to the copy. `hash` turns each key into its hashed form. */
function writeValues(
  copy: Map<string, string>,
  { accounts, storage }: Pick<StateChange, 'accounts' | 'storage'>,
  hash: (key: string) => string,
): void {
  for (const [owner, fields] of Object.entries(accounts)) {
    if (fields === null) {
      copy.delete(hash(owner))
      continue
    }
    const values = Object.values(fields as Record<string, string>).map(BigInt)
    copy.set(hash(owner), values.join())
  }

  for (const [owner, slots] of Object.entries(storage))
    for (const [key, value] of Object.entries(slots)) {
      if (BigInt(value) === 0n) copy.delete(hash(owner) + hash(key))
      else copy.set(hash(owner) + hash(key), value)
    }
}

/** Returns the values that a filter selects from a state, by hashed address, or by hashed address and slot. */
function selected({ accounts, slots }: State, filter: StateFilter): Map<string, string> {
  const values = new Map<string, string>()
  const isWanted = (key: string, list: readonly string[] | undefined) => list?.includes(key) !== false

  for (const [owner, { nonce, balance, codeHash }] of accounts) {
    if (!isWanted(owner, filter.address)) continue
    const hash = hashOf(owner)
    values.set(hash, [nonce, balance, BigInt(toHex(codeHash))].join())
    for (const [key, value] of slots.get(owner) ?? [])
      if (isWanted(key, filter.slots)) values.set(hash + hashOf(key), toHex(value))
  }
  return values
}

function hashOf(key: string): string {
  return toHex(keccak256(fromHex(key)))
}
