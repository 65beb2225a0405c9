/** A consumer of state changes for tests. It only writes each event's values over its copy, which is keyed by hash. */
import type { AccountChange } from '#ethereum/chain/delta/delta.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import type { StateFilter } from '#ethereum/rpc/decode/state-filter.ts'
import type { StateChange } from '#ethereum/rpc/subscriptions/state-changes/change.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

/** The true state of a block, by plain key. */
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
   * @param state that of the event's block. The consumer reads it at the first event, and for invalidated storage.
   */
  apply(change: StateChange, state: State): string | undefined {
    const truth = selected(state, this.#filter)
    const copy = (this.#copy ??= new Map(truth))
    const both = (plain: string[] = [], hashed: string[] = []) => [...plain.map(hashOf), ...hashed]
    const invalidated = both(change.invalidatedStorage, change.hashedInvalidatedStorage)
    for (const owner of [...both(change.clearedStorage, change.hashedClearedStorage), ...invalidated])
      for (const key of copy.keys()) if (key.startsWith(`${owner}0x`)) copy.delete(key)
    for (const owner of invalidated)
      for (const [key, value] of truth) if (key.startsWith(`${owner}0x`)) copy.set(key, value)
    for (const [accounts, storage, hash] of [
      [change.accounts, change.storage, hashOf],
      [change.hashedAccounts ?? {}, change.hashedStorage ?? {}, String],
    ] as const) {
      for (const [owner, fields] of Object.entries(accounts))
        if (fields === null) copy.delete(hash(owner))
        else
          copy.set(
            hash(owner),
            Object.values(fields as Record<string, string>)
              .map(BigInt)
              .join(),
          )
      for (const [owner, slots] of Object.entries(storage))
        for (const [key, value] of Object.entries(slots))
          if (BigInt(value) === 0n) copy.delete(hash(owner) + hash(key))
          else copy.set(hash(owner) + hash(key), value)
    }
    return [...truth.keys(), ...copy.keys()].find((key) => truth.get(key) !== copy.get(key))
  }
}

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
