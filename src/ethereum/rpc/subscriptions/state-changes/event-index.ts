/** Finds the wanted keys in events of state changes, at a cost that does not grow with the keys that are not wanted. */
import { commonKeys } from '#base/lib/common-keys.ts'

/** Maps each wanted key, in the form in which an event may have it, to its plain form. */
export type Keys = ReadonlyMap<string, string>

type Slots = Readonly<Record<string, string>>

/** Indexes each record and list of some events at its first use. They must not change afterwards. */
export class EventIndex {
  /** The keys of each record, and the elements of each list. */
  readonly #members = new Map<object, ReadonlySet<string>>()
  /** For a record of storage, the accounts in which each slot has changed. */
  readonly #accounts = new Map<object, ReadonlyMap<string, readonly string[]>>()

  /** Lists the entries of a record whose keys are wanted. */
  select<T>(
    record: Readonly<Record<string, T>> | undefined,
    wanted: Keys | undefined,
  ): [key: string, value: T][] {
    if (record === undefined) return []

    const all = this.#members.getOrInsertComputed(record, () => new Set(Object.keys(record)))
    const keys = wanted === undefined ? [...all] : commonKeys(all, wanted)
    return keys.map((key) => [key, record[key] as T])
  }

  /** Lists the accounts of a record of storage that may have a wanted slot, each with all its slots. */
  selectStorage(
    storage: Readonly<Record<string, Slots>> | undefined,
    { addresses, slots }: Readonly<Record<'addresses' | 'slots', Keys | undefined>>,
  ): [account: string, slots: Slots][] {
    if (storage === undefined || addresses !== undefined || slots === undefined)
      return this.select(storage, addresses)

    const bySlot = this.#accounts.getOrInsertComputed(storage, () => accountsBySlot(storage))
    const accounts = new Set(slots.keys().flatMap((slot) => bySlot.get(slot) ?? []))
    return Array.from(accounts, (account) => [account, storage[account] as Slots])
  }

  /** Returns the wanted accounts of a list in their plain form, or the whole list if every account is wanted. */
  selectNamed(accounts: readonly string[] | undefined, wanted: Keys | undefined): readonly string[] {
    if (accounts === undefined || wanted === undefined) return accounts ?? []

    // Sort them, so that the order does not depend on which collection is smaller.
    const members = this.#members.getOrInsertComputed(accounts, () => new Set(accounts))
    return commonKeys(members, wanted)
      .map((account) => wanted.get(account) as string)
      .sort()
  }
}

function accountsBySlot(storage: Readonly<Record<string, Slots>>): Map<string, string[]> {
  const accounts = new Map<string, string[]>()
  for (const [account, slots] of Object.entries(storage))
    for (const slot of Object.keys(slots)) accounts.getOrInsertComputed(slot, () => []).push(account)
  return accounts
}
