/**
 * The access list of a run, as geth's eth_createAccessList makes it (eth/tracers/logger/access_list_tracer.go):
 * each slot that an instruction names, and each account but the excluded ones. Also in frames that are reverted.
 */
import type { RunWatcher } from '#wasm/run-watcher.ts'
import { fromHex, type Hex, toHex } from '#lib/bytes.ts'

export interface AccessListItem {
  readonly address: Uint8Array
  readonly storageKeys: readonly Uint8Array[]
}

export interface AccessWatcher {
  readonly touched: NonNullable<RunWatcher['touched']>
  /** In the order of the addresses, and of the keys of each. */
  list(): AccessListItem[]
}

/**
 * @param given what the transaction lists itself; it stays in the list, except for excluded accounts
 * @param excluded accounts that are warm anyway: the sender, the recipient, the precompiles, and from Prague on
 * the authorities. One is listed all the same if its slots were read or written.
 */
export function watchAccess(given: readonly AccessListItem[], excluded: ReadonlySet<Hex>): AccessWatcher {
  const slots = new Map<Hex, Set<Hex>>()
  const slotsOf = (address: Hex): Set<Hex> => {
    const known = slots.get(address) ?? new Set<Hex>()
    slots.set(address, known)
    return known
  }
  for (const { address, storageKeys } of given) {
    if (excluded.has(toHex(address))) continue
    const keys = slotsOf(toHex(address))
    for (const key of storageKeys) keys.add(toHex(key))
  }
  return {
    touched: {
      account({ address, isNamed, slots }) {
        const name = toHex(address)
        const named = slots.filter((slot) => slot.isNamed)
        if (named.length === 0 && (!isNamed || excluded.has(name))) return
        const keys = slotsOf(name)
        for (const { key } of named) keys.add(toHex(key))
      },
    },
    list: () =>
      [...slots].sort(byName).map(([address, keys]) => ({
        address: fromHex(address),
        storageKeys: [...keys].sort().map(fromHex),
      })),
  }
}

function byName([a]: readonly [Hex, unknown], [b]: readonly [Hex, unknown]): number {
  return a < b ? -1 : 1
}
